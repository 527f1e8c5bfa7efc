package receive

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
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
)

// mapJournal is an in-memory output journal.
type mapJournal struct {
	mu         sync.Mutex
	chunks     map[responsecache.Record][]responsecache.Piece
	lookups    int
	lookupTime time.Duration
}

func newMapJournal() *mapJournal {
	return &mapJournal{chunks: make(map[responsecache.Record][]responsecache.Piece)}
}

func (j *mapJournal) Find(_ context.Context, r responsecache.Record) []responsecache.Piece {
	time.Sleep(j.lookupTime)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lookups++
	return slices.SortedFunc(slices.Values(j.chunks[r]), func(a, b responsecache.Piece) int { return a.First - b.First })
}

func (j *mapJournal) Missing(_ context.Context, records []responsecache.Record) map[responsecache.Record]bool {
	time.Sleep(j.lookupTime / 2)
	defer time.Sleep(j.lookupTime / 2)
	j.mu.Lock()
	defer j.mu.Unlock()
	missing := make(map[responsecache.Record]bool)
	for _, r := range records {
		if missing[r] = len(j.chunks[r]) == 0; missing[r] {
			j.lookups++
		}
	}
	return missing
}

func (j *mapJournal) Add(r responsecache.Record, p responsecache.Piece) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.chunks[r] = append(j.chunks[r], p)
}

func (*mapJournal) Flush(context.Context) error { return nil }

// expensiveRole is a role whose outputs differ on every call, in a run whose source has a claim.
type expensiveRole struct {
	journal  *mapJournal
	callTime time.Duration
	cfg      InletConfig
	rate     datapath.Rate
	fails    func(stream.Record) bool
	calls    atomic.Int64

	allowsRepeats bool

	*testRig
	in   *Inlet
	done chan error

	mu      sync.Mutex
	written map[stream.ID]stream.Out
	stalled chan struct{}
}

func (jr *expensiveRole) call(ctx context.Context, r stream.Record, e stream.Emitter) error {
	n := jr.calls.Add(1)
	time.Sleep(jr.callTime)
	if jr.fails != nil && jr.fails(r) {
		return stream.Retry(time.Hour, errors.New("later"))
	}
	for _, mark := range []string{"a", "b", "c"} {
		o := stream.Out{Body: fmt.Appendf(nil, "%s: %d%s", r.Body, n, mark), Key: []byte(mark), Header: map[string]string{"call": fmt.Sprint(n)}}
		if err := e.Emit(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// start starts a run.
func (jr *expensiveRole) start(t *testing.T, reader stream.Reader) {
	jr.testRig, jr.written, jr.done = newTestRig(t), make(map[stream.ID]stream.Out), make(chan error, 1)
	b := datapath.NewBudget(0)
	tap, mid := jr.outlet("tap", b, "", "map"), jr.outlet("map", b, "", "sink")
	cfg := jr.cfg
	cfg.Role, cfg.Outlet, cfg.Budget = "map", mid, b
	if cfg.Handler == nil {
		cfg.Handler = stream.Each(jr.call)
	}
	jr.in = jr.inlet(cfg)
	jr.in.WatchCalls(jr.journal, false)
	jr.in.SetRate(jr.rate)
	jr.in.AllowRepeatedCalls(jr.allowsRepeats)
	sink := jr.inlet(InletConfig{Role: "sink", Capacity: 1, Handler: stream.Each(func(ctx context.Context, r stream.Record, _ stream.Emitter) error {
		if jr.stalled != nil {
			<-ctx.Done()
		}
		jr.mu.Lock()
		defer jr.mu.Unlock()
		jr.written[r.ID] = stream.Out{Body: slices.Clone(r.Body), Key: slices.Clone(r.Key), Header: maps.Clone(r.Header)}
		return nil
	})})
	jr.link(mid, "map", "sink", sink, "n2")
	jr.link(tap, "tap", "map", jr.in, "n1")
	s := send.NewSource(send.SourceConfig{ID: 1, Gen: 1, Claim: 1, Partition: "test", Reader: reader, Outlet: tap, Budget: b})
	jr.group.Go(func() { jr.done <- s.Run(jr.ctx, jr.ctx) })
}

// finish waits for the end of the run, and returns the records that the sink received.
func (jr *expensiveRole) finish(t *testing.T) map[stream.ID]stream.Out {
	t.Helper()
	if err := <-jr.done; err != nil {
		t.Fatal(err)
	}
	jr.stop()
	return jr.written
}

func TestJournalReplaysOutputs(t *testing.T) {
	tier.Slow(t)
	for name, jr := range map[string]*expensiveRole{
		"slow":       {callTime: 20 * time.Millisecond, cfg: InletConfig{Capacity: 4}},
		"in batches": {callTime: 2 * time.Millisecond, cfg: InletConfig{HandlerLoops: 1}},
		"rate":       {rate: datapath.Rate{PerSecond: 5}},
		"deadline":   {callTime: time.Second, cfg: InletConfig{Deadline: time.Minute}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const n = 6000 // more than costWindowLines
				jr.journal = newMapJournal()
				jr.start(t, &numberedReader{n: n})
				first := jr.finish(t)
				maps.DeleteFunc(jr.journal.chunks, func(r responsecache.Record, _ []responsecache.Piece) bool { return r.Seq%1000 == 7 })

				began := time.Now()
				jr.start(t, &numberedReader{n: n})
				second := jr.finish(t)
				if again := jr.calls.Load() - n; again != 6 || jr.in.Recalled() != n-6 || time.Since(began) > 10*time.Second {
					t.Errorf("got %d calls and %d hits in %v, want 6 calls and no wait for the rest", again, jr.in.Recalled(), time.Since(began))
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

func TestCheapRoleSkipsJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jr := &expensiveRole{journal: newMapJournal(), cfg: InletConfig{Capacity: 1}, callTime: 10 * time.Microsecond}
		jr.start(t, &numberedReader{n: 1000})
		time.Sleep(time.Millisecond)
		jr.in.Halt(datapath.HaltHolding)
		if written := jr.finish(t); len(written) != 3000 || jr.journal.lookups > 1 {
			t.Errorf("got %d outputs and %d lookups, want 3000 in spite of the halt, and 1", len(written), jr.journal.lookups)
		}
	})
}

// On a busy cluster, a journal lookup may take longer than the call that it would save.
func TestSlowJournalServesOnlySlowerCalls(t *testing.T) {
	for takes, all := range map[time.Duration]bool{10 * time.Microsecond: false, 2 * time.Millisecond: false, 20 * time.Millisecond: true} {
		synctest.Test(t, func(t *testing.T) {
			jr := &expensiveRole{journal: newMapJournal(), cfg: InletConfig{Capacity: 1}, callTime: takes}
			jr.journal.lookupTime = 50 * time.Millisecond
			jr.start(t, &numberedReader{n: 1000})
			if jr.finish(t); all && jr.journal.lookups != 1000 || !all && jr.journal.lookups > 100 {
				t.Errorf("1000 calls of %v have %d lookups", takes, jr.journal.lookups)
			}
		})
	}
}

// During a halt, the calls in flight finish even if nothing downstream takes their outputs. Only a call that has failed
// is made again.
func TestHaltRepeatsNoCall(t *testing.T) {
	for _, how := range []datapath.Halt{datapath.HaltHolding, datapath.HaltReturning} {
		for _, stalled := range []chan struct{}{nil, make(chan struct{})} {
			synctest.Test(t, func(t *testing.T) {
				jr := &expensiveRole{journal: newMapJournal(), callTime: time.Second, cfg: InletConfig{Capacity: 4}, stalled: stalled}
				jr.fails = func(r stream.Record) bool { return r.ID.Seq == 0 }
				jr.start(t, &numberedReader{n: 100})
				time.Sleep(2500 * time.Millisecond)
				jr.in.Halt(how)
				calls := jr.calls.Load()
				if st := jr.in.HaltStatus(jr.ctx); !st.Works || st.Halt != how {
					t.Errorf("got %+v while calls are in flight", st)
				}
				time.Sleep(time.Second + haltedEmitTimeout)
				synctest.Wait()
				if st := jr.in.HaltStatus(jr.ctx); st.Works || jr.calls.Load() != calls {
					t.Errorf("got %+v and %d more calls after the halt", st, jr.calls.Load()-calls)
				}
				jr.stop()

				jr.fails, jr.stalled = nil, nil
				jr.start(t, &numberedReader{n: 100})
				if written := jr.finish(t); len(written) != 300 || jr.calls.Load() != 101 {
					t.Errorf("got %d outputs of %d calls, want 300 of 101", len(written), jr.calls.Load())
				}
			})
		}
	}
}

// A halt stops a block of slow lines between two lines, and the next run resumes there.
func TestHaltWithinBlock(t *testing.T) {
	for _, loops := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			jr := &expensiveRole{journal: newMapJournal(), cfg: InletConfig{HandlerLoops: loops, Sharing: datapath.Sharing{Lines: true}}}
			jr.cfg.Handler = stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
				jr.calls.Add(int64(r.LineCount()))
				time.Sleep(time.Duration(r.LineCount()) * time.Second)
				return e.Emit(ctx, r.Out)
			})
			jr.start(t, &blockReader{numberedReader{n: 4}})
			time.Sleep(2500 * time.Millisecond)
			jr.in.Halt(datapath.HaltHolding)
			calls := jr.calls.Load()
			time.Sleep(time.Second)
			if st := jr.in.HaltStatus(jr.ctx); st.Works || jr.calls.Load() != calls {
				t.Errorf("got %+v and %d more calls after the halt", st, jr.calls.Load()-calls)
			}
			jr.stop()

			jr.start(t, &blockReader{numberedReader{n: 4}})
			for id, o := range jr.finish(t) {
				if want := fmt.Sprintf("%d\na\nb\nc\nd", id.Seq+1); string(o.Body) != want {
					t.Errorf("got %q, want %q", o.Body, want)
				}
			}
			if len(jr.written) != 4 || jr.calls.Load() != 20 {
				t.Errorf("got %d blocks of %d calls, want 4 of 20", len(jr.written), jr.calls.Load())
			}
		})
	}
}

// largeBlockReader is a Reader of blocks with over 2,000 lines.
type largeBlockReader struct{ numberedReader }

func (r *largeBlockReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, position, err := r.numberedReader.Next(ctx)
	out.Body = append(slices.Repeat([]byte("line\n"), 2000), out.Body...)
	return out, position, err
}

func TestFirstBlocksAreJournaledOnlyIfSlow(t *testing.T) {
	for callTime, want := range map[time.Duration]int{100 * time.Millisecond: 0, 4 * time.Second: 3} {
		synctest.Test(t, func(t *testing.T) {
			jr := &expensiveRole{journal: newMapJournal(), callTime: callTime}
			jr.start(t, &largeBlockReader{numberedReader{n: 3}})
			if jr.finish(t); len(jr.journal.chunks) != want {
				t.Errorf("with calls of %v, %d blocks were journaled, want %d", callTime, len(jr.journal.chunks), want)
			}
		})
	}
}
