package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/node/api"
	"weir/node/runner"
	"weir/stream"
	"weir/topology"
)

// putCluster is one whose tap is put, with two nodes that work and a sink.
func putCluster(t *testing.T) (c *cluster, asked *Node, got *collect) {
	t.Helper()
	c = newCluster(t, "in -> work -> b", map[string]topology.Kind{"in": topology.KindTap, "work": topology.KindGo, "b": topology.KindSink})
	for i := range c.graph.Roles {
		c.graph.Roles[i].Put = c.graph.Roles[i].Name == "in"
	}
	got = newCollect()
	c.add(Role{Name: "b", Sink: got})
	c.add(Role{Name: "work", Handler: picky(new(atomic.Bool))})
	c.add(Role{Name: "work", Handler: picky(new(atomic.Bool))})
	c.until(20*time.Second, "all run", func(st api.Status) bool {
		return len(c.nodes[2].View().Roster) == 3 && len(st.Pipelines) == 1 && st.Pipelines[0].State == "running"
	})
	return c, c.nodes[2], got
}

// Many put at once, and more than a node takes are refused; each line of the others arrives once.
func TestPutAtOnce(t *testing.T) {
	const puts, lines = 24, 200
	c, n, got := putCluster(t)
	var refused, arrived atomic.Int64
	var group sync.WaitGroup
	for i := range puts {
		group.Go(func() { // ended by its answers
			var text strings.Builder
			for k := range lines {
				fmt.Fprintf(&text, `{"id":%d}`+"\n", i*lines+k)
			}
			far, err := put(t, n, putOf("p", strings.NewReader(text.String())))
			if e, ok := errors.AsType[*api.Error](err); ok && e.Exit == 75 {
				refused.Add(1)
				return
			}
			if last := far[len(far)-1]; err != nil || last.Lines != lines || last.ReadL != lines || last.Letters != 0 {
				t.Errorf("put %d: %+v, %v", i, last, err)
			}
			arrived.Add(lines)
		})
	}
	group.Wait()
	bodies := got.copy()
	if len(bodies) != int(arrived.Load()) || refused.Load() > puts-runner.InjectionsMax {
		t.Errorf("%d lines arrived, want %d; %d puts were refused", len(bodies), arrived.Load(), refused.Load())
	}
	for body, times := range bodies {
		if times != 1 {
			t.Errorf("%s came %d times", body, times)
		}
	}
	st := c.until(5*time.Second, "status counts them", func(st api.Status) bool { return st.Pipelines[0].LinesIn == uint64(arrived.Load()) })
	if p := st.Pipelines[0]; p.State != "running" {
		t.Errorf("the pipeline is %s", p.State)
	}
	if held := n.budget.Held(); held != 0 {
		t.Errorf("%d bytes are held", held)
	}
}

// A node that leaves reads no more of what is put by it, and says so; what it read arrives.
func TestPutOfNodeThatLeaves(t *testing.T) {
	t.Parallel()
	_, n, got := putCluster(t)
	body, feed := io.Pipe()
	begun := make(chan struct{})
	go func() { // ended by the body's end
		for i := 0; ; i++ {
			if _, err := fmt.Fprintf(feed, `{"id":%d}`+"\n", i); err != nil {
				return
			}
			if i == 100 {
				close(begun)
			}
		}
	}()
	answered := make(chan error)
	var last api.Put
	go func() { // ended by the node's leave
		in, err := put(t, n, putOf("p/in", body))
		last = in[len(in)-1]
		answered <- err
	}()
	<-begun
	n.beginLeave()
	err := <-answered
	body.Close()
	if e, ok := errors.AsType[*api.Error](err); !ok || e.Exit != 75 || !strings.Contains(e.Text, "this node leaves") {
		t.Errorf("the node left: %v", err)
	}
	if n := len(got.copy()); last.Lines != last.ReadL || uint64(n) != last.Lines || n < 100 {
		t.Errorf("%d arrived, the answer was %+v", n, last)
	}
	if _, err := put(t, n, putOf("p", strings.NewReader("x\n"))); err == nil {
		t.Error("a node that left took another put")
	}
}

// putOf is a put of what r reads, to a pipeline or a role of it.
func putOf(name string, r io.Reader) *api.PutTo {
	pipeline, role, _ := strings.Cut(name, "/")
	return &api.PutTo{Pipeline: pipeline, Role: role, Feed: api.Feed{Reader: r}}
}

// put puts records by a node, and returns what it told.
func put(t *testing.T, n *Node, to *api.PutTo) ([]api.Put, error) {
	t.Helper()
	tell, told := gather[api.Put]()
	err := n.Put(t.Context(), to, tell)
	return *told, err
}

// stuckSink takes nothing.
type stuckSink struct{ *collect }

func (stuckSink) Write(ctx context.Context, _ []stream.Record, _ stream.Seen) error {
	<-ctx.Done()
	return ctx.Err()
}

// Who puts and goes before all is acked leaves no memory taken.
func TestPutGivenUp(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "in -> b", map[string]topology.Kind{"in": topology.KindTap, "b": topology.KindSink})
	for i := range c.graph.Roles {
		c.graph.Roles[i].Put = c.graph.Roles[i].Name == "in"
	}
	n, _ := c.add(Role{Name: "b", Sink: stuckSink{newCollect()}})
	c.until(20*time.Second, "it runs", func(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].State == "running" })
	gone := errors.New("nobody waits")
	held := int64(0)
	body := strings.NewReader(strings.Repeat("a line\n", 1000))
	err := n.Put(t.Context(), putOf("p", body), func(far ...api.Put) error {
		if far[0].Read == 1000 {
			held = n.budget.Held()
			return gone
		}
		return nil
	})
	if !errors.Is(err, gone) || held == 0 || n.budget.Held() != 0 {
		t.Errorf("%v: %d bytes were held, and still are %d", err, held, n.budget.Held())
	}
}
