package node

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// logTap is a tap with unbounded partitions. If shared is set, partitions appear and disappear like Kafka topics.
type logTap struct {
	shared bool

	mu    sync.Mutex
	lines map[string]int // number of lines in each partition
}

func (l *logTap) setLines(partition string, lines int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines[partition] = lines
}

func (l *logTap) lineCount(partition string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lines[partition]
}

func (l *logTap) Shared() bool           { return l.shared }
func (l *logTap) Grows() bool            { return l.shared }
func (l *logTap) Beside(stream.Position) {}

func (l *logTap) Partitions(context.Context) (names []string, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name, lines := range l.lines {
		if lines > 0 {
			names = append(names, name)
		}
	}
	return names, nil
}

func (l *logTap) Deleted(_ context.Context, partitions []string) []string {
	return slices.DeleteFunc(slices.Clone(partitions), func(name string) bool { return l.lineCount(name) > 0 })
}

func (l *logTap) Open(_ context.Context, partition string, after stream.Position) (stream.Reader, error) {
	offset, _ := strconv.Atoi(string(after))
	return &logReader{l, partition, offset}, nil
}

type logReader struct {
	tap       *logTap
	partition string
	offset    int
}

func (r *logReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for r.offset >= r.tap.lineCount(r.partition) {
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return stream.Out{}, nil, context.Cause(ctx)
		}
	}
	r.offset++
	return stream.Out{Body: fmt.Append(nil, r.partition, r.offset)}, fmt.Append(nil, r.offset), nil
}

func (r *logReader) Done(stream.Position, error) {}
func (r *logReader) Close() error                { return nil }

// waitRunningWith waits until the pipeline runs with the given number of partitions, and the given number of lines has
// arrived. It checks that each line arrived exactly once.
func (c *testCluster) waitRunningWith(partitions int, got *countingSink, lines int) {
	c.t.Helper()
	c.waitFor(fmt.Sprint(partitions, " partitions and ", lines, " lines"), func(st api.Status) bool {
		return len(st.Pipelines) == 1 && st.Pipelines[0].State == "running" && len(st.Pipelines[0].Taps) == partitions && len(got.snapshot()) == lines
	})
	for line, times := range got.snapshot() {
		if times != 1 {
			c.t.Errorf("%s came %d times", line, times)
		}
	}
}

func TestEvictedNodesPartitionIsRetired(t *testing.T) {
	withCluster(t, "a -> b", func(t *testing.T, c *testCluster) {
		got := newCountingSink()
		first, _ := c.addNode(Role{Name: "b", Sink: got})
		inputs := map[string]*logTap{"stays": {lines: map[string]int{"s": 1}}, "goes": {lines: map[string]int{"g": 2}}}
		dir := t.TempDir()
		start := func(id string) (stop func()) {
			_, stop = c.addNode(Role{Name: "a", Tap: inputs[id]}, func(cfg *Config) {
				cfg.ID = topology.NodeID(id)
				if id == "goes" {
					cfg.DataDir = dir
				}
			})
			return stop
		}
		start("stays")
		stop := start("goes")
		c.waitRunningWith(2, got, 3)
		stop()
		if _, err := first.Evict(c.ctx, api.Evict{Node: "goes"}); err != nil {
			t.Fatal(err)
		}
		c.waitRunningWith(1, got, 3)
		inputs["goes"].setLines("g", 4)
		start("goes")
		c.waitRunningWith(2, got, 5)
	})
}

func TestDeletedPartitionsAreRetired(t *testing.T) {
	withCluster(t, "a -> b", func(t *testing.T, c *testCluster) {
		got, topics := newCountingSink(), &logTap{shared: true, lines: map[string]int{"x": 1, "y": 1, "z": 1}}
		c.addNode(Role{Name: "b", Sink: got})
		c.addNode(Role{Name: "a", Tap: topics})
		c.addNode(Role{Name: "a", Tap: topics})
		c.waitRunningWith(3, got, 3)
		topics.setLines("x", 0)
		c.waitRunningWith(2, got, 3)
		topics.setLines("y", 0)
		topics.setLines("z", 0)
		c.waitRunningWith(0, got, 3)
		topics.setLines("x", 2) // The partition was only hidden, not deleted.
		c.waitRunningWith(1, got, 4)
	})
}
