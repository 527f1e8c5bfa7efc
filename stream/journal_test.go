package stream

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/responsecache"
	"weir/internal/tier"
	"weir/stream/wire"
)

// mapJournal is a Journal in memory.
type mapJournal struct {
	mu     sync.Mutex
	pieces map[responsecache.Record][]responsecache.Piece
	finds  int
	takes  time.Duration // for each lookup
}

func newMapJournal() *mapJournal {
	return &mapJournal{pieces: make(map[responsecache.Record][]responsecache.Piece)}
}

func (j *mapJournal) Find(_ context.Context, r responsecache.Record) []responsecache.Piece {
	time.Sleep(j.takes)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.finds++
	return slices.SortedFunc(slices.Values(j.pieces[r]), func(a, b responsecache.Piece) int { return a.First - b.First })
}

func (j *mapJournal) Add(r responsecache.Record, p responsecache.Piece) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pieces[r] = append(j.pieces[r], p)
}

func (*mapJournal) Flush(context.Context) error { return nil }

// paid is a role whose answers always differ, in a run that has a source with a claim.
type paid struct {
	journal *mapJournal
	takes   time.Duration
	cfg     InletConfig
	rate    Rate
	fails   func(Record) bool
	calls   atomic.Int64

	*rig
	in   *Inlet
	done chan error

	mu      sync.Mutex
	written map[ID]Out
	stalled chan struct{}
}

func (p *paid) call(ctx context.Context, r Record, e Emitter) error {
	n := p.calls.Add(1)
	time.Sleep(p.takes)
	if p.fails != nil && p.fails(r) {
		return Retry(time.Hour, errors.New("later"))
	}
	for _, mark := range []string{"a", "b", "c"} {
		o := Out{Body: fmt.Appendf(nil, "%s: %d%s", r.Body, n, mark), Key: []byte(mark), Header: map[string]string{"call": fmt.Sprint(n)}}
		if err := e.Emit(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// start begins a run.
func (p *paid) start(t *testing.T, reader Reader) {
	p.rig, p.written, p.done = newRig(t), make(map[ID]Out), make(chan error, 1)
	b := NewBudget(0)
	tap, mid := p.outlet("tap", b, "", "map"), p.outlet("map", b, "", "sink")
	cfg := p.cfg
	cfg.Role, cfg.Outlet, cfg.Budget = "map", mid, b
	if cfg.Handler == nil {
		cfg.Handler = Each(p.call)
	}
	p.in = p.inlet(cfg)
	p.in.WatchCalls(p.journal, false)
	p.in.SetRate(p.rate)
	sink := p.inlet(InletConfig{Role: "sink", Capacity: 1, Handler: Each(func(ctx context.Context, r Record, _ Emitter) error {
		if p.stalled != nil {
			<-ctx.Done()
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.written[r.ID] = Out{Body: slices.Clone(r.Body), Key: slices.Clone(r.Key), Header: maps.Clone(r.Header)}
		return nil
	})})
	p.link(mid, "map", "sink", sink, "n2")
	p.link(tap, "tap", "map", p.in, "n1")
	s := NewSource(SourceConfig{ID: 1, Gen: 1, Claim: 1, Partition: "test", Reader: reader, Outlet: tap, Budget: b})
	p.group.Go(func() { p.done <- s.Run(p.ctx, p.ctx) })
}

// finish waits for the end of the run, and returns what the sink got.
func (p *paid) finish(t *testing.T) map[ID]Out {
	t.Helper()
	if err := <-p.done; err != nil {
		t.Fatal(err)
	}
	p.stop()
	return p.written
}

func TestJournalReplaysOutputs(t *testing.T) {
	tier.Slow(t)
	for name, p := range map[string]*paid{
		"slow":       {takes: 20 * time.Millisecond, cfg: InletConfig{Capacity: 4}},
		"in batches": {takes: 2 * time.Millisecond, cfg: InletConfig{HandlerLoops: 1}},
		"rate":       {rate: Rate{PerSecond: 5}},
		"deadline":   {takes: time.Second, cfg: InletConfig{Deadline: time.Minute}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const n = 6000 // It is more than the measure remembers.
				p.journal = newMapJournal()
				p.start(t, &numbers{n: n})
				first := p.finish(t)
				maps.DeleteFunc(p.journal.pieces, func(r responsecache.Record, _ []responsecache.Piece) bool { return r.Seq%1000 == 7 })

				began := time.Now()
				p.start(t, &numbers{n: n})
				second := p.finish(t)
				if again := p.calls.Load() - n; again != 6 || p.in.Recalled() != n-6 || time.Since(began) > 10*time.Second {
					t.Errorf("got %d calls and %d hits in %v, want 6 calls and no wait for the rest", again, p.in.Recalled(), time.Since(began))
				}
				for id, o := range first {
					if id.Seq%1000 != 7 && !reflect.DeepEqual(second[id], o) {
						t.Fatalf("got %q, want %q", second[id], o)
					}
				}
			})
		})
	}
}

func TestJournalSparesCheapRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &paid{journal: newMapJournal(), cfg: InletConfig{Capacity: 1}, takes: 10 * time.Microsecond}
		p.start(t, &numbers{n: 1000})
		time.Sleep(time.Millisecond)
		p.in.Halt(HaltHolding)
		if written := p.finish(t); len(written) != 3000 || p.journal.finds > 1 {
			t.Errorf("got %d outputs and %d lookups, want 3000 in spite of the halt, and 1", len(written), p.journal.finds)
		}
	})
}

// On a busy cluster a lookup may take longer than the call that it can save.
func TestSlowJournalServesOnlySlowerCalls(t *testing.T) {
	for takes, all := range map[time.Duration]bool{10 * time.Microsecond: false, 2 * time.Millisecond: false, 20 * time.Millisecond: true} {
		synctest.Test(t, func(t *testing.T) {
			p := &paid{journal: newMapJournal(), cfg: InletConfig{Capacity: 1}, takes: takes}
			p.journal.takes = 50 * time.Millisecond
			p.start(t, &numbers{n: 1000})
			if p.finish(t); all && p.journal.finds != 1000 || !all && p.journal.finds > 100 {
				t.Errorf("1000 calls of %v have %d lookups", takes, p.journal.finds)
			}
		})
	}
}

// The calls in flight finish, also where nothing downstream takes their outputs. One that has failed is made again.
func TestHaltRepeatsNoCall(t *testing.T) {
	for _, how := range []Halt{HaltHolding, HaltReturning} {
		for _, stalled := range []chan struct{}{nil, make(chan struct{})} {
			synctest.Test(t, func(t *testing.T) {
				p := &paid{journal: newMapJournal(), takes: time.Second, cfg: InletConfig{Capacity: 4}, stalled: stalled}
				p.fails = func(r Record) bool { return r.ID.Seq == 0 }
				p.start(t, &numbers{n: 100})
				time.Sleep(2500 * time.Millisecond)
				p.in.Halt(how)
				calls := p.calls.Load()
				if st := p.in.HaltStatus(p.ctx); !st.Works || st.Halt != how {
					t.Errorf("got %+v while calls are in flight", st)
				}
				time.Sleep(time.Second + haltedEmitMax)
				synctest.Wait()
				if st := p.in.HaltStatus(p.ctx); st.Works || p.calls.Load() != calls {
					t.Errorf("got %+v and %d more calls after the halt", st, p.calls.Load()-calls)
				}
				p.stop()

				p.fails, p.stalled = nil, nil
				p.start(t, &numbers{n: 100})
				if written := p.finish(t); len(written) != 300 || p.calls.Load() != 101 {
					t.Errorf("got %d outputs of %d calls, want 300 of 101", len(written), p.calls.Load())
				}
			})
		}
	}
}

func FuzzDecodeOutputs(f *testing.F) {
	f.Add(encodeOutputs(nil))
	f.Add(encodeOutputs([]wire.Record{outputOf(&Out{Port: "p", Body: []byte("b"), Header: map[string]string{"h": "v"}}, trail(nil).note([]byte("n")))}))
	f.Fuzz(func(t *testing.T, data []byte) {
		outputs, ok := decodeOutputs(data)
		for i := 0; ok && i < len(outputs); i++ {
			outOf(&outputs[i])
		}
	})
}

// A block of slow lines stops between two of them, and goes on there.
func TestHaltWithinBlock(t *testing.T) {
	for _, loops := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			p := &paid{journal: newMapJournal(), cfg: InletConfig{HandlerLoops: loops, Sharing: Sharing{Lines: true}}}
			p.cfg.Handler = Each(func(ctx context.Context, r Record, e Emitter) error {
				p.calls.Add(int64(r.lines()))
				time.Sleep(time.Duration(r.lines()) * time.Second)
				return e.Emit(ctx, r.Out)
			})
			p.start(t, &blocks{numbers{n: 4}})
			time.Sleep(2500 * time.Millisecond)
			p.in.Halt(HaltHolding)
			calls := p.calls.Load()
			time.Sleep(time.Second)
			if st := p.in.HaltStatus(p.ctx); st.Works || p.calls.Load() != calls {
				t.Errorf("got %+v and %d more calls after the halt", st, p.calls.Load()-calls)
			}
			p.stop()

			p.start(t, &blocks{numbers{n: 4}})
			for id, o := range p.finish(t) {
				if want := fmt.Sprintf("%d\na\nb\nc\nd", id.Seq+1); string(o.Body) != want {
					t.Errorf("got %q, want %q", o.Body, want)
				}
			}
			if len(p.written) != 4 || p.calls.Load() != 20 {
				t.Errorf("got %d blocks of %d calls, want 4 of 20", len(p.written), p.calls.Load())
			}
		})
	}
}
