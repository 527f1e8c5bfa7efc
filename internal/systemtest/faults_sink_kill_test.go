package systemtest

import (
	"flag"
	"testing"
	"time"

	"weir/internal/tier"
)

// sinkKills is how often TestSinkKilledRepeatedly kills the sink.
var sinkKills = flag.Int("sink-kills", tier.Size(1, 20), "how often the sink is killed")

// TestSinkKilledRepeatedly kills the node that writes a file, and restarts it with its data directory. The file must
// have each line exactly once.
func TestSinkKilledRepeatedly(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	lines := 10_000 * *sinkKills
	tc := newTestCluster(t, copyPipeline, "v1", "in=in", "work=work", "out=out")
	writeNumbers(t, tc.path("in.txt"), lines)
	for _, n := range tc.nodes {
		n.start()
	}
	tc.awaitOutput()
	sink := tc.node("out")
	for range *sinkKills {
		time.Sleep(700 * time.Millisecond) // Let it work between kills.
		tc.kill(sink)
		sink.start()
	}
	st := tc.finishAndCheck(lines)
	t.Logf("%d records came to the sink again", st.Pipelines[0].Duplicates)
}
