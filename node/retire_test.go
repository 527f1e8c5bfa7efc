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

// logs is a tap whose partitions never end. If shared, they come and go as topics do.
type logs struct {
	shared bool

	mu    sync.Mutex
	lines map[string]int // by partition
}

func (l *logs) set(partition string, lines int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines[partition] = lines
}

func (l *logs) count(partition string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lines[partition]
}

func (l *logs) Shared() bool           { return l.shared }
func (l *logs) Grows() bool            { return l.shared }
func (l *logs) Beside(stream.Position) {}

func (l *logs) Partitions(context.Context) (names []string, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name, lines := range l.lines {
		if lines > 0 {
			names = append(names, name)
		}
	}
	return names, nil
}

func (l *logs) Deleted(_ context.Context, partitions []string) []string {
	return slices.DeleteFunc(slices.Clone(partitions), func(name string) bool { return l.count(name) > 0 })
}

func (l *logs) Open(_ context.Context, partition string, after stream.Position) (stream.Reader, error) {
	at, _ := strconv.Atoi(string(after))
	return &logReader{l, partition, at}, nil
}

type logReader struct {
	logs      *logs
	partition string
	at        int
}

func (r *logReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for r.at >= r.logs.count(r.partition) {
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return stream.Out{}, nil, context.Cause(ctx)
		}
	}
	r.at++
	return stream.Out{Body: fmt.Append(nil, r.partition, r.at)}, fmt.Append(nil, r.at), nil
}

func (r *logReader) Done(stream.Position, error) {}
func (r *logReader) Close() error                { return nil }

// runsWith waits until the pipeline runs with so many partitions, and so many lines have arrived, each once.
func (c *cluster) runsWith(partitions int, got *collect, lines int) {
	c.t.Helper()
	c.until(fmt.Sprint(partitions, " partitions and ", lines, " lines"), func(st api.Status) bool {
		return len(st.Pipelines) == 1 && st.Pipelines[0].State == "running" && len(st.Pipelines[0].Taps) == partitions && len(got.copy()) == lines
	})
	for line, times := range got.copy() {
		if times != 1 {
			c.t.Errorf("%s came %d times", line, times)
		}
	}
}

func TestEvictedNodesPartitionIsRetired(t *testing.T) {
	inCluster(t, "a -> b", func(t *testing.T, c *cluster) {
		got := newCollect()
		first, _ := c.add(Role{Name: "b", Sink: got})
		inputs := map[string]*logs{"stays": {lines: map[string]int{"s": 1}}, "goes": {lines: map[string]int{"g": 2}}}
		dir := t.TempDir()
		start := func(id string) (stop func()) {
			_, stop = c.add(Role{Name: "a", Tap: inputs[id]}, func(cfg *Config) {
				cfg.ID = topology.NodeID(id)
				if id == "goes" {
					cfg.DataDir = dir
				}
			})
			return stop
		}
		start("stays")
		stop := start("goes")
		c.runsWith(2, got, 3)
		stop()
		if _, err := first.Evict(c.ctx, api.Evict{Node: "goes"}); err != nil {
			t.Fatal(err)
		}
		c.runsWith(1, got, 3)
		inputs["goes"].set("g", 4)
		start("goes")
		c.runsWith(2, got, 5)
	})
}

func TestDeletedPartitionsAreRetired(t *testing.T) {
	inCluster(t, "a -> b", func(t *testing.T, c *cluster) {
		got, topics := newCollect(), &logs{shared: true, lines: map[string]int{"x": 1, "y": 1, "z": 1}}
		c.add(Role{Name: "b", Sink: got})
		c.add(Role{Name: "a", Tap: topics})
		c.add(Role{Name: "a", Tap: topics})
		c.runsWith(3, got, 3)
		topics.set("x", 0)
		c.runsWith(2, got, 3)
		topics.set("y", 0)
		topics.set("z", 0)
		c.runsWith(0, got, 3)
		topics.set("x", 2) // It was only hidden.
		c.runsWith(1, got, 4)
	})
}
