package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"weir/node"
	"weir/node/api"
)

// startPutPipeline starts "tap -> a -> sink" with a tap that receives its records from "weir put". It returns one of
// the two nodes of role a, and the sink.
func (tc *testCluster) startPutPipeline() (*testNode, *countingSink) {
	tc.t.Helper()
	tc.role("tap").Put = true
	sink := newCountingSink()
	tc.start("sink", sink.role())
	tc.start("a0", countingRole("a", 0, 0, new(atomic.Int64)))
	entry := tc.start("a1", countingRole("a", 0, 0, new(atomic.Int64)))
	tc.waitFor("sink", "all run", pipelineCond(func(p api.Pipeline) bool { return len(entry.View().Roster) == 3 && p.State == "running" }))
	return entry, sink
}

// putLines sends the lines of r to the pipeline through n, and returns the last progress report. role may be empty.
func (n *testNode) putLines(role string, r io.Reader) (last api.Put, err error) {
	err = n.Put(context.Background(), &api.PutTo{Pipeline: "p", Role: role, Feed: api.Feed{Reader: r}}, func(progress ...api.Put) error {
		last = progress[len(progress)-1]
		return nil
	})
	return last, err
}

// Many clients put concurrently. Those beyond the node's limit are rejected, and each line of the others arrives once.
func TestPutAtOnce(t *testing.T) {
	const puts, lines = 24, 200
	withGracefulCluster(t, "tap -> a -> sink", func(t *testing.T, tc *testCluster) {
		n, sink := tc.startPutPipeline()
		var rejected, arrived atomic.Int64
		var group sync.WaitGroup
		for i := range puts {
			group.Go(func() { // returns when the put has ended
				var text strings.Builder
				for k := range lines {
					fmt.Fprintln(&text, i*lines+k)
				}
				last, err := n.putLines("", strings.NewReader(text.String()))
				if e, ok := errors.AsType[*api.Error](err); ok && e.Exit == 75 {
					rejected.Add(1)
					return
				}
				if err != nil || last.Lines != lines || last.ReadL != lines || last.Letters != 0 {
					t.Errorf("put %d: %+v, %v", i, last, err)
				}
				arrived.Add(lines)
			})
		}
		group.Wait()
		sink.checkAllArrived(t, int(arrived.Load()), false)
		const maxConcurrentPuts = 16 // into one role, on one node
		if rejected.Load() > puts-maxConcurrentPuts {
			t.Errorf("%d puts were refused", rejected.Load())
		}
		st := tc.waitFor("sink", "status counts them", pipelineCond(func(p api.Pipeline) bool { return p.LinesIn == uint64(arrived.Load()) }))
		if p := st.Pipelines[0]; p.State != "running" {
			t.Errorf("the pipeline is %s", p.State)
		}
		if held := n.View().Held; held != 0 {
			t.Errorf("%d bytes are held", held)
		}
	})
}

// A leaving node stops reading the body of a put, and returns an error that says so. The lines that it has read arrive.
func TestPutStopsWhenNodeLeaves(t *testing.T) {
	withGracefulCluster(t, "tap -> a -> sink", func(t *testing.T, tc *testCluster) {
		n, sink := tc.startPutPipeline()
		body, feed := io.Pipe()
		go func() { // returns when body is closed
			for i := 0; ; i++ {
				if _, err := fmt.Fprintln(feed, i); err != nil {
					return
				}
				if i == 100 {
					n.stop(context.Canceled)
				}
			}
		}()
		last, err := n.putLines("tap", body)
		body.Close()
		if e, ok := errors.AsType[*api.Error](err); !ok || e.Exit != 75 || !strings.Contains(e.Text, "this node is shutting down") {
			t.Errorf("the node left: %v", err)
		}
		if got := sink.distinctCount(); last.Lines != last.ReadL || uint64(got) != last.Lines || got < 100 {
			t.Errorf("%d arrived, the answer was %+v", got, last)
		}
		if _, err := n.putLines("", strings.NewReader("x\n")); err == nil {
			t.Error("a node that left took another put")
		}
	})
}

// If a client abandons a put before all records are acked, the node frees their memory.
func TestAbandonedPutFreesMemory(t *testing.T) {
	withGracefulCluster(t, "tap -> sink", func(t *testing.T, tc *testCluster) {
		tc.role("tap").Put = true
		n := tc.start("sink", node.Role{Name: "sink", Sink: blockedSink{newCountingSink()}})
		tc.waitFor("sink", "it runs", pipelineCond(func(p api.Pipeline) bool { return p.State == "running" }))
		errAbandon, held := errors.New("nobody waits"), int64(0)
		to := &api.PutTo{Pipeline: "p", Feed: api.Feed{Reader: strings.NewReader(strings.Repeat("a line\n", 1000))}}
		err := n.Put(t.Context(), to, func(progress ...api.Put) error {
			if progress[0].Read == 1000 {
				held = n.View().Held
				return errAbandon
			}
			return nil
		})
		if !errors.Is(err, errAbandon) || held == 0 || n.View().Held != 0 {
			t.Errorf("%v: %d bytes were held, and still are %d", err, held, n.View().Held)
		}
	})
}
