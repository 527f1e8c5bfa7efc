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

// keyFirstEdge gives the pipeline's first edge a key, and adds the first node, which has no role in the pipeline.
func (c *cluster) keyFirstEdge() {
	c.graph.Keys = []topology.EdgeKey{{Edge: c.graph.Graph.Edges[0], Key: topology.Key{Kind: topology.KeyLine}}}
	c.add(Role{Name: "other", Sink: newCollect()})
}

// untilNodes waits until the roster has all nodes.
func (c *cluster) untilNodes() {
	c.until("all nodes join", func(api.Status) bool { return len(c.nodes[0].consensus.State().Roster) == len(c.nodes) })
}

// untilEjected waits until so many nodes are ejected.
func (c *cluster) untilEjected(nodes int) {
	c.t.Helper()
	c.until("the ejections change", func(api.Status) bool {
		p, _ := c.nodes[0].consensus.State().Pipeline("p")
		return len(p.Ejected) == nodes
	})
}

func TestKeysLeaveABrokenNodeAndReturnWithoutTheSender(t *testing.T) {
	tier.Slow(t)
	inCluster(t, "tap -> work -> out", func(t *testing.T, c *cluster) {
		c.keyFirstEdge()
		out := newCollect()
		c.add(Role{Name: "out", Sink: out})
		c.add(Role{Name: "work", Handler: work(time.Millisecond, new(atomic.Int64))})
		c.add(Role{Name: "work", Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return errors.New("broken") })})
		c.untilNodes()
		_, stopSender := c.add(Role{Name: "tap", Tap: numbered{100}})
		c.untilEjected(1)
		c.until("all records arrive", func(api.Status) bool { return len(out.copy()) == 100 })
		stopSender()
		c.untilEjected(0)
	})
}

// readOnly is a sink whose disk is read-only until it is mended.
type readOnly struct {
	*collect
	mended atomic.Bool
}

func (s *readOnly) err() error {
	if s.mended.Load() {
		return nil
	}
	return syscall.EROFS
}

// readOnlyFile fails to begin.
type readOnlyFile struct{ *readOnly }

func (s readOnlyFile) Path() string                      { return "out" }
func (s readOnlyFile) Begin(context.Context, bool) error { return s.err() }

// readOnlyBuffer fails to flush.
type readOnlyBuffer struct{ *readOnly }

func (s readOnlyBuffer) Buffered() (int, time.Time) { return 0, time.Time{} }

func (s readOnlyBuffer) Flush(context.Context, bool) (int, error) {
	if err := s.err(); err != nil {
		return 0, &stream.ConfigError{Err: err}
	}
	return 0, nil
}

func TestSinkThatCannotWorkLeavesItsRoleToOthers(t *testing.T) {
	tier.Slow(t)
	for name, sinkOn := range map[string]func(*readOnly) stream.Sink{
		"file":   func(s *readOnly) stream.Sink { return readOnlyFile{s} },
		"buffer": func(s *readOnly) stream.Sink { return readOnlyBuffer{s} },
	} {
		start := func(c *cluster, sinks ...stream.Sink) {
			c.keyFirstEdge()
			for _, sink := range sinks {
				c.add(Role{Name: "out", Sink: sink})
				c.untilNodes()
			}
			c.add(Role{Name: "tap", Tap: numbered{100}})
		}
		t.Run(name+" on one node", func(t *testing.T) {
			inCluster(t, "tap -> out", func(t *testing.T, c *cluster) {
				good, bad := newCollect(), &readOnly{collect: newCollect()}
				start(c, good, sinkOn(bad))
				c.until("the pipeline finishes", finished)
				if got := len(good.copy()); got != 100 {
					t.Errorf("the other node has %d of 100 records", got)
				}
				bad.mended.Store(true)
				c.untilEjected(0)
			})
		})
		t.Run(name+" on all nodes", func(t *testing.T) {
			inCluster(t, "tap -> out", func(t *testing.T, c *cluster) {
				bad := &readOnly{collect: newCollect()}
				start(c, sinkOn(bad), sinkOn(bad))
				c.until("the pipeline fails", func(st api.Status) bool { return st.Pipelines[0].State == "failed" })
			})
		})
	}
}
