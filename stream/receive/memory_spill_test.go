package receive

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
)

// expansionSink is a sink that expects the bodies from expandedBody, in order.
type expansionSink struct {
	discardSink
	t    *testing.T
	next atomic.Uint64
}

const expandOutputs, expandBytes = 3, 40 << 10

func expandedBody(seq uint64, i int) []byte {
	return bytes.Repeat([]byte{byte(seq), byte(i)}, expandBytes/2)
}

func (s *expansionSink) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	for _, r := range rs {
		if n := s.next.Add(1) - 1; !bytes.Equal(r.Body, expandedBody(n/expandOutputs, int(n%expandOutputs))) {
			s.t.Errorf("output %d is of record %d, and begins %q", n, r.ID.Seq, r.Body[:2])
		}
	}
	return nil
}

// runExpansion makes a role expand 100 short records to 12 MiB upstream of an ordered role, with a budget of 1 MiB. The
// first record is delayed until nothing else can proceed, and until meanwhile has returned. runExpansion returns the
// peak memory usage, and the number of handler calls.
func runExpansion(t *testing.T, dir string, log *slog.Logger, meanwhile func(*testCluster)) (held, calls int64) {
	const records = 100
	var mu sync.Mutex
	synctest.Test(t, func(t *testing.T) {
		first, out := make(chan struct{}), &expansionSink{t: t}
		expand := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			mu.Lock()
			calls++
			mu.Unlock()
			if r.ID.Seq == 0 {
				<-first
			}
			for i := range expandOutputs {
				if err := e.Emit(ctx, stream.Out{Body: expandedBody(r.ID.Seq, i)}); err != nil {
					return err
				}
			}
			return nil
		})
		cl, _ := newTaggingCluster(t, "tap -> a -> sink", map[string]testRole{"a": {handler: expand}, "sink": sinkRole(out, &datapath.Assembly{Order: true})})
		cl.budget = datapath.NewBudget(1 << 20)
		cl.budget.SpillTo(dir, log)
		cl.hooks = &datapath.Hooks{Reached: func(string) {}, Watch: func(e datapath.Event) {
			mu.Lock()
			defer mu.Unlock()
			if e.Kind == datapath.EventSent || e.Kind == datapath.EventHeld {
				held = max(held, e.Held)
			}
		}}
		cl.startAll()
		done := cl.startSource(1, &numberedReader{n: records})
		time.Sleep(time.Second) // virtual time: all other records reach the sink
		meanwhile(cl)
		close(first)
		cl.waitForSource(done)
		synctest.Wait()
		if n, b := out.next.Load(), cl.budget; n != records*expandOutputs || b.Memory.Used.Load() != 0 || b.Memory.Spill.Bytes.Load() != 0 {
			t.Errorf("%d outputs; %d bytes are still held, %d of them spilled", n, b.Memory.Used.Load(), b.Memory.Spill.Bytes.Load())
		}
	})
	return held, calls
}

func TestSpillUpstreamOfOrderedRole(t *testing.T) {
	for name, fault := range map[string]func(*testCluster){
		"no fault":        func(*testCluster) {},
		"the sink's node": func(cl *testCluster) { cl.kill("sink1"); cl.start("sink1"); time.Sleep(5 * time.Second) }, // virtual time: everything is redelivered
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			held, calls := runExpansion(t, dir, nil, func(cl *testCluster) {
				if files, _ := os.ReadDir(dir); len(files) > 0 || cl.budget.Memory.Spill.Bytes.Load() == 0 {
					t.Errorf("%d files have a name, and %d bytes are spilled", len(files), cl.budget.Memory.Spill.Bytes.Load())
				}
				fault(cl)
			})
			if held > 2<<20 || calls != 100 {
				t.Errorf("%d bytes were held, and the handler had %d records", held, calls)
			}
		})
	}
}

// If spilling to disk fails, nothing is lost, and the failure is logged once.
func TestFailedSpillLosesNothing(t *testing.T) {
	var log bytes.Buffer
	runExpansion(t, filepath.Join(t.TempDir(), "missing"), slog.New(slog.NewTextHandler(&log, nil)), func(*testCluster) {})
	if strings.Count(log.String(), "cannot spill to disk") != 1 {
		t.Errorf("the log has %q", &log)
	}
}

// newSpillingBudget returns a budget so small that everything spills.
func newSpillingBudget(t *testing.T) *datapath.Budget {
	b := datapath.NewBudget(1)
	b.SpillTo(t.TempDir(), nil)
	return b
}

// The records of a handler that has missed its deadline stay intact, even after its role has stopped and other roles
// spill.
func TestSpillOutlivesAStuckHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		goOn, calls := make(chan struct{}), new(atomic.Int32)
		stuck := stream.Each(func(_ context.Context, r stream.Record, _ stream.Emitter) error {
			before := bytes.Clone(r.Body)
			calls.Add(1)
			if <-goOn; !bytes.Equal(r.Body, before) {
				t.Errorf("the record %q has become %q", before, r.Body)
			}
			return nil
		})
		cl, _ := newTaggingCluster(t, "tap -> a -> sink", map[string]testRole{"a": {handler: stuck, gather: &datapath.Assembly{Order: true}, deadline: time.Second}})
		cl.startAll()
		cl.kill("a1")
		cl.budget = newSpillingBudget(t) // applies only to this node
		cl.start("a1")
		cl.startSource(1, &numberedReader{n: 1})
		time.Sleep(1500 * time.Millisecond) // virtual time
		cl.kill("a1")
		time.Sleep(2 * time.Second) // virtual time: the role stops after the second attempt has missed its deadline too
		_, g := cl.budget.Memory.Spill.Write(bytes.Repeat([]byte("x"), 1<<10))
		close(goOn)
		synctest.Wait()
		if calls.Load() == 0 || g.Buffers != 1 { // only the write above
			t.Errorf("after %d calls, %d buffers are on disk", calls.Load(), g.Buffers)
		}
		cl.rig.stop()
	})
}

// A node whose records are all on disk must not enter idle mode.
func TestSpilledIsNotEmpty(t *testing.T) {
	b := newSpillingBudget(t)
	_, x := (*datapath.Hooks)(nil).NewHeldSet(b).HoldOrSpill(make([]byte, 100), nil)
	if b.Held() != 0 || b.Empty() {
		t.Errorf("with a spilled buffer, %d bytes are held; empty: %v", b.Held(), b.Empty())
	}
	if x.Release(); !b.Empty() {
		t.Error("the budget is not empty after the release")
	}
}
