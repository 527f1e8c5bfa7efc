package node

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/takeover"
	"weir/internal/tier"
	"weir/node/api"
	"weir/stream"
)

// queueingWorker is a handler in which records wait for a process, as they do in that of a function or of mode frame.
type queueingWorker struct {
	stream.Handler
	slots takeover.Slots
	calls chan struct{} // semaphore
	held  atomic.Int32  // records that wait or are in a call
}

// newQueueingWorker returns a worker that reports slots, and works on the given number of records at a time.
func newQueueingWorker(slots takeover.Slots, records int, perRecord time.Duration) *queueingWorker {
	w := &queueingWorker{slots: slots, calls: make(chan struct{}, records)}
	w.Handler = stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		w.held.Add(1)
		w.calls <- struct{}{}
		_ = wait.Sleep(ctx, perRecord) // if this fails, so does Emit
		<-w.calls
		w.held.Add(-1)
		return e.Emit(ctx, r.Out)
	})
	return w
}

func (w *queueingWorker) CallSlots() takeover.Slots { return w.slots }
func (w *queueingWorker) Hungry() bool              { return int(w.held.Load()) <= cap(w.calls) }

// blockTap is an unbounded Tap whose records have the given number of lines.
type blockTap struct {
	pacedTap
	lines int
}

func (t *blockTap) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return t, nil
}

func (t *blockTap) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, position, err := t.pacedTap.Next(ctx)
	out.Body = bytes.Repeat(append(out.Body, '\n'), t.lines)
	return out, position, err
}

// TestWhyNamesTheBottleneckOfEachWorker gives a role the limits and the slots of each kind of worker with two processes. Either
// that role or the sink is slow. A test in internal/systemtest has the real workers.
func TestWhyNamesTheBottleneckOfEachWorker(t *testing.T) {
	tier.In(t, tier.E2E)
	const procs = 2
	for _, worker := range []struct {
		name       string
		limits     Role
		slots      takeover.Slots
		concurrent int // records that it works on at a time
		lines      int // of a record
	}{
		{"each or endpoint", Role{Capacity: procs, Procs: procs}, takeover.Slots{}, procs, 1},
		{"line", Role{Capacity: 512, Procs: procs, HandlerLoops: procs}, takeover.Slots{}, procs, 1},
		{"frame", Role{Capacity: 128, Procs: procs}, takeover.Slots{}, procs, 1},
		{"function", Role{Capacity: 128, Procs: procs}, takeover.Slots{Calls: procs}, procs, 1},
		{"batches", Role{Capacity: 2 * 4 * procs}, takeover.Slots{Calls: procs, BatchLines: 4}, 4 * procs, 1},
		{"batches of blocks", Role{Capacity: 2 * 32 * procs}, takeover.Slots{Calls: procs, BatchLines: 32}, procs, 32},
	} {
		for _, nodes := range []int{1, 3} {
			for _, slow := range []string{"work", "sink"} {
				t.Run(fmt.Sprintf("%s on %d, slow %s", worker.name, nodes, slow), func(t *testing.T) {
					withCluster(t, "tap -> work -> sink", func(t *testing.T, c *testCluster) {
						perRecord, sink := time.Duration(worker.concurrent)*100*time.Millisecond, &timedSink{perWrite: 100 * time.Millisecond}
						if slow == "sink" {
							perRecord, sink.perRecord = 20*time.Microsecond, 5*time.Millisecond
						}
						tap := &blockTap{pacedTap{numberedReader: numberedReader{n: -1}}, worker.lines}
						for i := range nodes {
							role := worker.limits
							role.Name, role.Handler = "work", newQueueingWorker(worker.slots, worker.concurrent, perRecord)
							c.addNode(role, func(cfg *Config) {
								if i == 0 {
									cfg.Roles = append(cfg.Roles, Role{Name: "tap", Tap: tap}, Role{Name: "sink", Sink: sink})
								}
							})
						}
						c.waitFor("all roles work", func(st api.Status) bool { return len(st.Roles) == nodes+2 && st.Pipelines[0].RecordsOut > 0 })
						time.Sleep(10 * time.Second) // virtual time, in which the queues fill
						for range 3 {
							why, err := c.nodes[0].Why(c.ctx, "p")
							if err != nil || why.Limits[0].Role != slow || why.Roles[0].Busy < 0.9 {
								t.Fatalf("%s is slow and busy, but why says %+v, %+v, %v", slow, why.Limits, why.Roles, err)
							}
						}
					})
				})
			}
		}
	}
}
