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

// Two sinks share the keys. One leaves and is replaced, so its keys move twice. Each record must reach exactly one of
// the sinks, once.
func TestKeysMoveBetweenSinks(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		const n = 10_000
		key, err := topology.ParseKey("line")
		if err != nil {
			t.Fatal(err)
		}
		tc.initial.Keys = []topology.EdgeKey{{Edge: tc.initial.Graph.Edges[0], Key: key}}
		one, two := newCountingSink(), newCountingSink()
		tc.start("n1")
		tc.start("s1", node.Role{Name: "sink", Sink: slowAckSink{one}})
		tc.start("s2", node.Role{Name: "sink", Sink: slowAckSink{two}})
		tc.start("t1", onePartition(n).tap("t1"))
		tc.waitFor("n1", "records at both", func(api.Status) bool { return one.countVia("") > 1000 && two.countVia("") > 1000 })
		tc.nodes["s2"].stop(nil)
		if err := <-tc.nodes["s2"].done; err != nil {
			t.Errorf("s2 ends with %v", err)
		}
		delete(tc.nodes, "s2")
		first := two.countVia("")
		tc.start("s3", node.Role{Name: "sink", Sink: slowAckSink{two}})
		tc.waitFor("n1", "the end", isFinished)
		if one.countVia("")+two.countVia("") != n || two.countVia("") < first+1000 {
			t.Errorf("the sinks have %d and %d records of %d; the second had %d before it left", one.countVia(""), two.countVia(""), n, first)
		}
		for number := range two.byNumber {
			if one.byNumber[number] != nil {
				t.Errorf("both sinks have record %s", number)
			}
		}
		if got := len(one.byNumber) + len(two.byNumber); got != n {
			t.Errorf("%d of %d records arrived", got, n)
		}
	})
}

// slowAckSink acks records 20 ms after it has written them.
type slowAckSink struct{ *countingSink }

func (s slowAckSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	err := s.countingSink.Write(ctx, rs, seen)
	time.Sleep(20 * time.Millisecond)
	return err
}
