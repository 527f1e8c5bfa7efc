package sim

import (
	"context"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// Two sinks share the keys. One leaves and comes back, so its keys move twice. Each record is at one of the sinks, once.
func TestKeysMoveBetweenSinks(t *testing.T) {
	tier.Slow(t)
	inLab(t, "tap -> sink", func(l *lab) {
		const n = 10_000
		key, err := topology.ParseKey("line")
		if err != nil {
			t.Fatal(err)
		}
		l.first.Keys = []topology.EdgeKey{{Edge: l.first.Graph.Edges[0], Key: key}}
		one, two := newArrivals(), newArrivals()
		l.start("n1")
		l.start("s1", node.Role{Name: "sink", Sink: lateSink{one}})
		l.start("s2", node.Role{Name: "sink", Sink: lateSink{two}})
		l.start("t1", onePartition(n).tap("t1"))
		l.until("n1", "records at both", func(api.Status) bool { return one.by("") > 1000 && two.by("") > 1000 })
		l.nodes["s2"].stop(nil)
		if err := <-l.nodes["s2"].done; err != nil {
			t.Errorf("s2 ends with %v", err)
		}
		delete(l.nodes, "s2")
		first := two.by("")
		l.start("s3", node.Role{Name: "sink", Sink: lateSink{two}})
		l.until("n1", "the end", finished)
		if one.by("")+two.by("") != n || two.by("") < first+1000 {
			t.Errorf("the sinks have %d and %d records of %d; the second had %d before it left", one.by(""), two.by(""), n, first)
		}
		for number := range two.paths {
			if one.paths[number] != nil {
				t.Errorf("both sinks have record %s", number)
			}
		}
		if got := len(one.paths) + len(two.paths); got != n {
			t.Errorf("%d of %d records arrived", got, n)
		}
	})
}

// lateSink acks records 20 ms after it has written them.
type lateSink struct{ *arrivals }

func (s lateSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	err := s.arrivals.Write(ctx, rs, seen)
	time.Sleep(20 * time.Millisecond)
	return err
}
