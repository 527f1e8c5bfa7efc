package cli

import (
	"flag"
	"testing"
	"time"

	"weir/internal/tier"
)

// sinkKills is how often TestSinkKilledAgainAndAgain kills.
var sinkKills = flag.Int("sink-kills", tier.Size(1, 20), "how often the sink is killed")

// TestSinkKilledAgainAndAgain kills -9 the node that writes a file, and starts it again with its data
// dir: each line is there once.
func TestSinkKilledAgainAndAgain(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	lines := 10_000 * *sinkKills
	h := newHand(t, copied, "v1", "in=in", "work=work", "out=out")
	writeNumbers(t, h.path("in.txt"), lines)
	for _, n := range h.nodes {
		n.start()
	}
	h.flowing()
	sink := h.place("out")
	for range *sinkKills {
		time.Sleep(700 * time.Millisecond) // of work between two kills
		h.kill(sink)
		sink.start()
	}
	st := h.finish(lines)
	t.Logf("%d records came to the sink again", st.Pipelines[0].Duplicates)
}
