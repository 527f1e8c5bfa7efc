package node

import (
	"context"
	"errors"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// keyFirstEdge makes the pipeline's first edge keyed, and starts the first node, which has no role in the pipeline.
func (c *testCluster) keyFirstEdge() {
	c.def.Keys = []topology.EdgeKey{{Edge: c.def.Graph.Edges[0], Key: topology.Key{Kind: topology.KeyLine}}}
	c.addNode(Role{Name: "other", Sink: newCountingSink()})
}

// waitAllJoined waits until the roster lists all nodes.
func (c *testCluster) waitAllJoined() {
	c.waitFor("all nodes join", func(api.Status) bool { return len(c.nodes[0].consensus.State().Roster) == len(c.nodes) })
}

// waitEjected waits until exactly the given number of nodes is ejected.
func (c *testCluster) waitEjected(nodes int) {
	c.t.Helper()
	c.waitFor("the ejections change", func(api.Status) bool {
		p, _ := c.nodes[0].consensus.State().Pipeline("p")
		return len(p.Ejected) == nodes
	})
}

func TestFailingNodeIsEjectedUntilSenderLeaves(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "tap -> work -> out", func(t *testing.T, c *testCluster) {
		c.keyFirstEdge()
		out := newCountingSink()
		c.addNode(Role{Name: "out", Sink: out})
		c.addNode(Role{Name: "work", Handler: delayHandler(time.Millisecond, new(atomic.Int64))})
		c.addNode(Role{Name: "work", Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return errors.New("broken") })})
		c.waitAllJoined()
		_, stopSender := c.addNode(Role{Name: "tap", Tap: numberedTap{100}})
		c.waitEjected(1)
		c.waitFor("all records arrive", func(api.Status) bool { return len(out.snapshot()) == 100 })
		stopSender()
		c.waitEjected(0)
	})
}

// readOnlySink is a sink whose disk is read-only until repaired is set.
type readOnlySink struct {
	*countingSink
	repaired atomic.Bool
}

func (s *readOnlySink) err() error {
	if s.repaired.Load() {
		return nil
	}
	return syscall.EROFS
}

// readOnlyFileSink fails in Begin.
type readOnlyFileSink struct{ *readOnlySink }

func (s readOnlyFileSink) Path() string                      { return "out" }
func (s readOnlyFileSink) Begin(context.Context, bool) error { return s.err() }

// readOnlyBufferedSink fails in Flush.
type readOnlyBufferedSink struct{ *readOnlySink }

func (s readOnlyBufferedSink) Buffered() (int, time.Time) { return 0, time.Time{} }

func (s readOnlyBufferedSink) Flush(context.Context, bool) (int, error) {
	if err := s.err(); err != nil {
		return 0, &stream.ConfigError{Err: err}
	}
	return 0, nil
}

func TestFailingSinkIsEjected(t *testing.T) {
	tier.Slow(t)
	for name, sinkOn := range map[string]func(*readOnlySink) stream.Sink{
		"file":   func(s *readOnlySink) stream.Sink { return readOnlyFileSink{s} },
		"buffer": func(s *readOnlySink) stream.Sink { return readOnlyBufferedSink{s} },
	} {
		start := func(c *testCluster, sinks ...stream.Sink) {
			c.keyFirstEdge()
			for _, sink := range sinks {
				c.addNode(Role{Name: "out", Sink: sink})
				c.waitAllJoined()
			}
			c.addNode(Role{Name: "tap", Tap: numberedTap{100}})
		}
		t.Run(name+" on one node", func(t *testing.T) {
			withCluster(t, "tap -> out", func(t *testing.T, c *testCluster) {
				good, bad := newCountingSink(), &readOnlySink{countingSink: newCountingSink()}
				start(c, good, sinkOn(bad))
				c.waitFor("the pipeline finishes", isFinished)
				if got := len(good.snapshot()); got != 100 {
					t.Errorf("the other node has %d of 100 records", got)
				}
				bad.repaired.Store(true)
				c.waitEjected(0)
			})
		})
		t.Run(name+" on all nodes", func(t *testing.T) {
			withCluster(t, "tap -> out", func(t *testing.T, c *testCluster) {
				bad := &readOnlySink{countingSink: newCountingSink()}
				start(c, sinkOn(bad), sinkOn(bad))
				c.waitFor("the pipeline fails", func(st api.Status) bool { return st.Pipelines[0].State == "failed" })
			})
		})
	}
}
