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
	"weir/node/runner"
)

// startForPuts starts "tap -> a -> sink" with a tap that is put. It returns one of the two nodes of role a.
func (l *lab) startForPuts() (*labNode, *arrivals) {
	l.t.Helper()
	l.role("tap").Put = true
	sink := newArrivals()
	l.start("sink", sink.role())
	l.start("a0", counted("a", 0, 0, new(atomic.Int64)))
	asked := l.start("a1", counted("a", 0, 0, new(atomic.Int64)))
	l.until("sink", "all run", ofPipeline(func(p api.Pipeline) bool { return len(asked.View().Roster) == 3 && p.State == "running" }))
	return asked, sink
}

// putLines puts what r reads, and returns the last that the node told of it. role may be "".
func (n *labNode) putLines(role string, r io.Reader) (last api.Put, err error) {
	err = n.Put(context.Background(), &api.PutTo{Pipeline: "p", Role: role, Feed: api.Feed{Reader: r}}, func(far ...api.Put) error {
		last = far[len(far)-1]
		return nil
	})
	return last, err
}

// Many put at once, and more than a node takes are refused; each line of the others arrives once.
func TestPutAtOnce(t *testing.T) {
	const puts, lines = 24, 200
	inTidyLab(t, "tap -> a -> sink", func(t *testing.T, l *lab) {
		n, sink := l.startForPuts()
		var refused, arrived atomic.Int64
		var group sync.WaitGroup
		for i := range puts {
			group.Go(func() { // ended by its answers
				var text strings.Builder
				for k := range lines {
					fmt.Fprintln(&text, i*lines+k)
				}
				last, err := n.putLines("", strings.NewReader(text.String()))
				if e, ok := errors.AsType[*api.Error](err); ok && e.Exit == 75 {
					refused.Add(1)
					return
				}
				if err != nil || last.Lines != lines || last.ReadL != lines || last.Letters != 0 {
					t.Errorf("put %d: %+v, %v", i, last, err)
				}
				arrived.Add(lines)
			})
		}
		group.Wait()
		sink.check(t, int(arrived.Load()), false)
		if refused.Load() > puts-runner.InjectionsMax {
			t.Errorf("%d puts were refused", refused.Load())
		}
		st := l.until("sink", "status counts them", ofPipeline(func(p api.Pipeline) bool { return p.LinesIn == uint64(arrived.Load()) }))
		if p := st.Pipelines[0]; p.State != "running" {
			t.Errorf("the pipeline is %s", p.State)
		}
		if held := n.View().Held; held != 0 {
			t.Errorf("%d bytes are held", held)
		}
	})
}

// A node that leaves reads no more of what is put by it, and says so; what it read arrives.
func TestPutOfNodeThatLeaves(t *testing.T) {
	inTidyLab(t, "tap -> a -> sink", func(t *testing.T, l *lab) {
		n, sink := l.startForPuts()
		body, feed := io.Pipe()
		go func() { // ended by the body's end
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
		if e, ok := errors.AsType[*api.Error](err); !ok || e.Exit != 75 || !strings.Contains(e.Text, "this node leaves") {
			t.Errorf("the node left: %v", err)
		}
		if got := sink.different(); last.Lines != last.ReadL || uint64(got) != last.Lines || got < 100 {
			t.Errorf("%d arrived, the answer was %+v", got, last)
		}
		if _, err := n.putLines("", strings.NewReader("x\n")); err == nil {
			t.Error("a node that left took another put")
		}
	})
}

// Who puts and goes before all is acked leaves no memory taken.
func TestPutGivenUp(t *testing.T) {
	inTidyLab(t, "tap -> sink", func(t *testing.T, l *lab) {
		l.role("tap").Put = true
		n := l.start("sink", node.Role{Name: "sink", Sink: shutSink{newArrivals()}})
		l.until("sink", "it runs", ofPipeline(func(p api.Pipeline) bool { return p.State == "running" }))
		gone, held := errors.New("nobody waits"), int64(0)
		to := &api.PutTo{Pipeline: "p", Feed: api.Feed{Reader: strings.NewReader(strings.Repeat("a line\n", 1000))}}
		err := n.Put(t.Context(), to, func(far ...api.Put) error {
			if far[0].Read == 1000 {
				held = n.View().Held
				return gone
			}
			return nil
		})
		if !errors.Is(err, gone) || held == 0 || n.View().Held != 0 {
			t.Errorf("%v: %d bytes were held, and still are %d", err, held, n.View().Held)
		}
	})
}
