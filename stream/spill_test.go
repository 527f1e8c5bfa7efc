package stream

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

	"weir/topology"
)

// expanded is a sink that expects what swell makes, in order.
type expanded struct {
	nothing
	t    *testing.T
	next atomic.Uint64
}

const swellOutputs, swellBytes = 3, 40 << 10

func swell(seq uint64, i int) []byte { return bytes.Repeat([]byte{byte(seq), byte(i)}, swellBytes/2) }

func (s *expanded) Write(_ context.Context, rs []Record, _ Seen) error {
	for _, r := range rs {
		if n := s.next.Add(1) - 1; !bytes.Equal(r.Body, swell(n/swellOutputs, int(n%swellOutputs))) {
			s.t.Errorf("output %d is of record %d, and begins %q", n, r.ID.Seq, r.Body[:2])
		}
	}
	return nil
}

// runSwelling has a role make 12 MiB of 100 short records before an order, on a budget of 1 MiB. The first record waits until nothing else
// moves, and until meanwhile has returned. It returns the most that was held, and how often the handler was called.
func runSwelling(t *testing.T, dir string, log *slog.Logger, meanwhile func(*team)) (held, calls int64) {
	const records = 100
	var mu sync.Mutex
	synctest.Test(t, func(t *testing.T) {
		first, out := make(chan struct{}), &expanded{t: t}
		expand := Each(func(ctx context.Context, r Record, e Emitter) error {
			mu.Lock()
			calls++
			mu.Unlock()
			if r.ID.Seq == 0 {
				<-first
			}
			for i := range swellOutputs {
				if err := e.Emit(ctx, Out{Body: swell(r.ID.Seq, i)}); err != nil {
					return err
				}
			}
			return nil
		})
		m, _ := newMarking(t, "tap -> a -> sink", map[string]role{"a": {handler: expand}, "sink": writes(out, &Gather{Order: true})})
		m.budget = NewBudget(1 << 20)
		m.budget.SpillTo(dir, log)
		m.hooks = &Hooks{Reached: func(string) {}, Watch: func(e Event) {
			mu.Lock()
			defer mu.Unlock()
			if e.Kind == EventSent || e.Kind == EventHeld {
				held = max(held, e.Held)
			}
		}}
		m.startAll()
		done := m.read(1, &numbers{n: records})
		time.Sleep(time.Second) // virtual: all other records reach the sink
		meanwhile(m)
		close(first)
		m.finish(done)
		synctest.Wait()
		if n, b := out.next.Load(), m.budget; n != records*swellOutputs || b.held.Load() != 0 || b.spill.bytes.Load() != 0 {
			t.Errorf("%d outputs; %d bytes are still held, %d of them spilled", n, b.held.Load(), b.spill.bytes.Load())
		}
	})
	return held, calls
}

func TestSpillBeforeAnOrder(t *testing.T) {
	for name, fault := range map[string]func(*team){
		"no fault":        func(*team) {},
		"the sink's node": func(m *team) { m.kill("sink1"); m.start("sink1"); time.Sleep(5 * time.Second) }, // virtual: all comes again
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			held, calls := runSwelling(t, dir, nil, func(m *team) {
				if files, _ := os.ReadDir(dir); len(files) > 0 || m.budget.spill.bytes.Load() == 0 {
					t.Errorf("%d files have a name, and %d bytes are spilled", len(files), m.budget.spill.bytes.Load())
				}
				fault(m)
			})
			if held > 2<<20 || calls != 100 {
				t.Errorf("%d bytes were held, and the handler had %d records", held, calls)
			}
		})
	}
}

// A disk that takes nothing loses nothing, and the log says so once.
func TestSpillFails(t *testing.T) {
	var log bytes.Buffer
	runSwelling(t, filepath.Join(t.TempDir(), "missing"), slog.New(slog.NewTextHandler(&log, nil)), func(*team) {})
	if strings.Count(log.String(), "cannot spill to disk") != 1 {
		t.Errorf("the log has %q", &log)
	}
}

// spilling returns a budget on which everything spills.
func spilling(t *testing.T) *Budget {
	b := NewBudget(1)
	b.SpillTo(t.TempDir(), nil)
	return b
}

// A handler that has missed its deadline keeps its records as they were, also when its role ends and others spill.
func TestSpillOutlivesAStuckHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		goOn, calls := make(chan struct{}), new(atomic.Int32)
		stuck := Each(func(_ context.Context, r Record, _ Emitter) error {
			before := bytes.Clone(r.Body)
			calls.Add(1)
			if <-goOn; !bytes.Equal(r.Body, before) {
				t.Errorf("the record %q has become %q", before, r.Body)
			}
			return nil
		})
		m, _ := newMarking(t, "tap -> a -> sink", map[string]role{"a": {handler: stuck, gather: &Gather{Order: true}, deadline: time.Second}})
		m.startAll()
		m.kill("a1")
		m.budget = spilling(t) // of this node alone
		m.start("a1")
		m.read(1, &numbers{n: 1})
		time.Sleep(1500 * time.Millisecond) // virtual
		m.kill("a1")
		time.Sleep(2 * time.Second) // virtual: the role ends when its second attempt has missed the deadline too
		m.budget.spill.write(bytes.Repeat([]byte("x"), 1<<10))
		close(goOn)
		synctest.Wait()
		if g := m.budget.spill.current; calls.Load() == 0 || g.buffers != 1 { // the write above
			t.Errorf("after %d calls, %d buffers are on disk", calls.Load(), g.buffers)
		}
		m.r.stop()
	})
}

// What a closed outlet has spilled is given back when its last link ends, also if that is a lossy one.
func TestSpillEndsWithALossyLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := newRig(t), spilling(t)
		o := r.outlet("tap", b, "", "sink")
		o.Route(map[topology.Edge]topology.Route{{From: "tap", To: "sink"}: {Lossy: topology.LossyNewest}})
		o.Revise([]topology.Edge{{From: "tap", To: "sink"}}, "")
		l := r.link(o, "tap", "sink", r.inlet(InletConfig{Role: "sink", Handler: pass}), "n1")
		synctest.Wait()
		if _, x := o.stash.keep(make([]byte, 100), nil); !x.onDisk() || o.edges[0].lossy == nil {
			t.Error("nothing has spilled, or the edge is not lossy")
		}
		o.Close()
		l.cut()
		<-l.drained
		if n := b.spill.bytes.Load(); n != 0 {
			t.Errorf("%d bytes are still spilled", n)
		}
		r.stop()
	})
}

// A node whose records are all on disk must not rest.
func TestSpilledIsNotEmpty(t *testing.T) {
	b := spilling(t)
	_, x := (&stash{budget: b}).keep(make([]byte, 100), nil)
	if b.Held() != 0 || b.Empty() {
		t.Errorf("with a spilled buffer, %d bytes are held; empty: %v", b.Held(), b.Empty())
	}
	if x.release(); !b.Empty() {
		t.Error("the budget is not empty after the release")
	}
}

// Handlers that wait for the lock of a stash do not all take the room that is left.
func TestRoomIsTakenOnce(t *testing.T) {
	const handlers, size = 16, 4 << 10
	s := &stash{budget: NewBudget(2 * size)}
	s.budget.SpillTo(t.TempDir(), nil)
	var begun, done sync.WaitGroup
	begun.Add(handlers)
	s.mu.Lock()
	for range handlers {
		done.Go(func() {
			buf := make([]byte, size)
			begun.Done()
			s.keep(buf, nil)
		})
	}
	begun.Wait()
	s.mu.Unlock()
	done.Wait()
	if held, spilled := s.budget.Held(), s.budget.spill.bytes.Load(); held != 2*size || spilled != (handlers-2)*size {
		t.Errorf("%d bytes are in memory and %d on disk", held, spilled)
	}
}
