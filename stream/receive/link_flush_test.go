package receive

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// countingBufferedSink is a BufferedSink that records how many records each Flush has stored.
type countingBufferedSink struct {
	stream.Sink
	interval time.Duration
	fails    error

	due                    time.Time
	writes, records, bytes int
	objects                []int
}

func (s *countingBufferedSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if s.writes++; s.writes == 1 {
		s.due = time.Now().Add(s.interval)
	}
	for _, r := range rs {
		s.records, s.bytes = s.records+1, s.bytes+len(r.Body)
	}
	return s.Sink.Write(ctx, rs, seen)
}

func (s *countingBufferedSink) Buffered() (int, time.Time) { return s.bytes, s.due }

func (s *countingBufferedSink) Flush(_ context.Context, all bool) (int, error) {
	if !all || s.writes == 0 {
		return s.writes, nil
	}
	if s.fails != nil {
		return s.writes, s.fails
	}
	s.objects = append(s.objects, s.records)
	s.writes, s.records, s.bytes, s.due = 0, 0, 0, time.Time{}
	return 0, nil
}

// neverDue is a flush period that is longer than any test.
const neverDue = 1000 * time.Hour

// slowReader is a numberedReader that pauses before each record.
type slowReader struct {
	numberedReader
	pause time.Duration
}

func (r *slowReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	time.Sleep(r.pause)
	return r.numberedReader.Next(ctx)
}

func TestBufferedSink(t *testing.T) {
	slow := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		time.Sleep(time.Second)
		return e.Emit(ctx, stream.Out{Body: r.Body})
	})
	for _, test := range []struct {
		what, graph  string
		reader       stream.Reader
		n            int
		memory       int64
		every        time.Duration
		awaited      bool
		fewest, most int // number of objects
	}{
		{what: "the end of the input", graph: "tap -> a -> sink", n: 3 * link.MaxWindowRecords, fewest: 1, most: 1},
		{what: "Keyed", graph: "tap -> a -> sink", n: 3 * link.MaxWindowRecords, fewest: 1, most: 1},
		{what: "a slow role", graph: "tap -> slow -> sink", n: 40, fewest: 1, most: 1},
		{what: "a slow branch", graph: "tap -> sink, slow; slow -> other", n: 40, fewest: 1, most: 1},
		{what: "a slow order", graph: "tap -> a -> order -> sink", n: 40, fewest: 1, most: 1},
		// The roles compete for this memory, so the scheduler decides how often one of them blocks. These two runs only
		// have to finish.
		{what: "little memory", graph: "tap -> sink", n: 30_000, memory: 512 << 10, fewest: 2, most: 30_000},
		{what: "little memory at a merge", graph: "tap -> a, b -> merge -> sink", n: 4000, memory: 512 << 10, fewest: 2, most: 4000},
		{what: "a trickle", graph: "tap -> a -> sink", n: 40, reader: &slowReader{numberedReader{n: 40}, 7 * time.Second}, every: time.Minute, fewest: 5, most: 5},
		{what: "clients that wait", graph: "tap -> a -> sink", n: 5, reader: &slowReader{numberedReader{n: 5}, time.Second}, awaited: true, fewest: 5, most: 5},
	} {
		t.Run(test.what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &countingBufferedSink{Sink: discardSink{}, interval: test.every}
				if s.interval == 0 {
					s.interval = neverDue
				}
				cl := newTestCluster(t, test.graph, map[string]testRole{
					"a": {handler: passThrough}, "b": {handler: passThrough}, "slow": {handler: slow, capacity: 1}, "merge": {handler: joinWithCommas, gather: &datapath.Assembly{}},
					"order": {handler: slow, gather: &datapath.Assembly{Order: true}}, "sink": sinkRole(s, nil), "other": sinkRole(discardSink{}, nil),
				})
				cl.budget = datapath.NewBudget(test.memory)
				cl.tap = cl.outlet("tap")
				cl.tap.Config().Share, cl.tap.Config().Awaited = cl.budget.Max()/2, test.awaited
				cl.startAll()
				if test.reader == nil {
					test.reader = &numberedReader{n: test.n}
				}
				cl.waitForSource(cl.startSource(1, test.reader))
				stored := 0
				for _, n := range s.objects {
					stored += n
				}
				if stored != test.n || len(s.objects) < test.fewest || len(s.objects) > test.most {
					t.Errorf("objects of %v records, want %d records in %d to %d objects", s.objects, test.n, test.fewest, test.most)
				}
			})
		})
	}
}

// A sink that infers its columns from its first flush must have the late record by then.
func TestInputEndWaitsForALateRecord(t *testing.T) {
	for _, graph := range []string{"tap -> late -> sink", "tap -> a -> late -> sink", "tap -> a -> order -> late -> b -> sink"} {
		for _, nodes := range []int{1, 2} {
			for _, failure := range []error{nil, errors.New("planted")} {
				synctest.Test(t, func(t *testing.T) {
					const records = 40
					var calls atomic.Int64
					late := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
						call := calls.Add(1)
						if call == records && failure != nil {
							return failure
						}
						if call >= records {
							time.Sleep(3 * time.Second)
						}
						time.Sleep(10 * time.Millisecond) // Both nodes get records.
						return e.Emit(ctx, stream.Out{Body: r.Body})
					})
					s := &countingBufferedSink{Sink: discardSink{}, interval: neverDue}
					cl := newTestCluster(t, graph, map[string]testRole{
						"a": {handler: passThrough}, "b": {handler: passThrough}, "late": {handler: late, capacity: 1},
						"order": {handler: passThrough, gather: &datapath.Assembly{Order: true}}, "sink": sinkRole(s, nil),
					})
					cl.startAll()
					if nodes == 2 {
						cl.start("late2")
					}
					cl.waitForSource(cl.startSource(1, &numberedReader{n: records}))
					if !slices.Equal(s.objects, []int{records}) {
						t.Errorf("%s on %d nodes, failure %v: objects of %v records, want one of %d", graph, nodes, failure, s.objects, records)
					}
				})
			}
		}
	}
}

// No record is acked or counted before it is stored, and a draining link makes the sink store its buffer.
func TestBufferedSinkDrains(t *testing.T) {
	for _, fails := range []error{nil, &stream.ConfigError{Err: errors.New("no bucket")}} {
		synctest.Test(t, func(t *testing.T) {
			r, b := newTestRig(t), datapath.NewBudget(0)
			defer r.stop()
			h := sinkhandler.New(sinkhandler.Config{Sink: &countingBufferedSink{Sink: discardSink{}, interval: neverDue, fails: fails}})
			ended := make(chan error, 1)
			r.group.Go(func() { ended <- h.Run(r.ctx) })
			tap := r.outlet("tap", b, topology.Send(""), "sink")
			link := r.link(tap, "tap", "sink", r.inlet(InletConfig{Role: "sink", Handler: h, Serial: true, OnFlush: h.OnFlush()}), "n1")
			source, _ := r.source(tap, b, &endlessReader{numberedReader{n: 10}})
			time.Sleep(time.Minute) // virtual time
			if acked, written := source.Stats().Acked, h.Stats().Records; acked+written > 0 {
				t.Fatalf("%d records are acked and %d counted before they are stored", acked, written)
			}
			if n := h.RecordsBuffered(); n != 10 || !tap.FeedsBuffer() {
				t.Errorf("the sink has %d records buffered, and the tap knows of it: %v", n, tap.FeedsBuffer())
			}
			close(link.drain)
			time.Sleep(time.Second)
			want := uint64(10)
			if fails != nil {
				if want = 0; len(ended) == 0 || !errors.Is(<-ended, fails) {
					t.Error("Run has not returned the error of Flush")
				}
			}
			if acked, written := source.Stats().Acked, h.Stats().Records; acked != want || written != want {
				t.Errorf("%d records are acked and %d counted, want %d", acked, written, want)
			}
		})
	}
}

// endlessReader is a numberedReader that blocks instead of reporting the end of its input.
type endlessReader struct{ numberedReader }

func (r *endlessReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if r.at == r.n {
		<-ctx.Done()
		return stream.Out{}, nil, ctx.Err()
	}
	return r.numberedReader.Next(ctx)
}

// In any graph, and whichever nodes die, a run finishes without waiting for the flush period of its sinks.
func TestBufferedSinksInAnyGraph(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	for seed := range seedCount(*graphs) {
		t.Run(fmt.Sprint([]string{"Keyed", "", ""}[seed%3], seed), func(t *testing.T) {
			d := &lockedRand{Rand: rand.New(rand.NewPCG(seed, 2)), buffered: true}
			graph := randomGraph(d)
			t.Log(graph)
			var calm, wild map[string]*rowSink
			synctest.Test(t, func(t *testing.T) { calm = runGraph(t, graph, nil) })
			synctest.Test(t, func(t *testing.T) { wild = runGraph(t, graph, d) })
			for name, got := range wild {
				if want := calm[name].all; !slices.Equal(got.all, want) {
					t.Errorf("%s has\n%q, want\n%q", name, got.all, want)
				}
			}
		})
	}
}
