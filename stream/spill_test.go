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
