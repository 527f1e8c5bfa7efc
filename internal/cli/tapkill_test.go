package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"weir/consensus"
	"weir/internal/tier"
	"weir/node/api"
)

// tapKills is how often TestTapKilledAgainAndAgain kills.
var tapKills = flag.Int("tap-kills", tier.Size(1, 20), "how often the tap is killed")

// replayMax is how many records of a link may be sent again after a death: its window.
const replayMax = 4096

const copied = `
pipeline: copied
graph: in -> work -> out
roles:
  in:   {tap: {file: in.txt}, records: line}
  work: {exec: [perl, -ne, '$| = 1; select(undef, undef, undef, 0.0003); print'], mode: line, procs: 2}
  out:  {sink: {file: out.txt}}
`

// TestTapKilledAgainAndAgain kills -9 the node that reads a file, and starts it again with its data
// dir: it goes on from its mark within a second.
func TestTapKilledAgainAndAgain(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak, tier.Figures)
	lines := 10_000 * *tapKills
	h := newHand(t, copied, "v1", "in=in", "work=work", "out=out")
	writeNumbers(t, h.path("in.txt"), lines)
	for _, n := range h.nodes {
		n.start()
	}
	h.flowing()
	tap := h.place("in")
	var took []time.Duration
	var acked uint64
	for range *tapKills {
		acked = h.awaitCheckpoint(acked)
		h.kill(tap)
		start := time.Now()
		tap.start()
		h.waitFor("the tap reads on", func() bool { return tap.read() > 0 })
		took = append(took, time.Since(start))
	}
	h.finish(lines)
	slices.Sort(took)
	t.Logf("start to first record read, %d times: p50 %v, most %v", len(took), took[len(took)/2], took[len(took)-1])
	tier.AtMost(t, "the slowest start", took[len(took)-1], 2*time.Second)
	checkOnce(t, h)
	again := h.until("the counts of the sink", func(st api.Status) bool { return len(st.Pipelines) == 1 }).Pipelines[0].Duplicates
	t.Logf("%d records came to the sink again, %d a kill", again, again/uint64(*tapKills))
	if most := uint64(*tapKills * replayMax); again > most {
		t.Errorf("%d records came again, at most %d in all windows", again, most)
	}
}

// awaitCheckpoint waits until the log has a checkpoint of the only partition beyond so many records, and returns how many it covers.
// No status has the checkpoints, so it reads them from a backup of the first node.
func (h *hand) awaitCheckpoint(beyond uint64) (acked uint64) {
	h.t.Helper()
	h.waitFor(fmt.Sprint("a checkpoint beyond record ", beyond), func() bool {
		var file bytes.Buffer
		if _, err := api.CopyBackup(h.t.Context(), "unix:"+h.nodes[0].socket(), &file); err != nil {
			return false
		}
		backup, err := api.ReadBackup(&file, "the backup")
		if err != nil {
			h.t.Fatal(err)
		}
		var state consensus.State
		if err := json.Unmarshal(backup.State, &state); err != nil {
			h.t.Fatal(err)
		}
		if len(state.Pipelines) == 1 && len(state.Pipelines[0].Claims) == 1 {
			acked = state.Pipelines[0].Claims[0].Next
		}
		return acked > beyond
	})
	return acked
}

// checkOnce fails if a line is there twice.
func checkOnce(t *testing.T, h *hand) {
	t.Helper()
	if _, again := linesOf(t, h.path("out.txt")); again > 0 {
		t.Errorf("%d lines came twice", again)
	}
}

// read is how many records the node's tap has read since it started, 0 if it does not answer.
func (n *started) read() uint64 { return n.counts().RecordsIn }

// counts is what the node has seen of its pipeline since it started, nothing if it does not answer.
func (n *started) counts() (p api.Pipeline) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second) // the node itself waits a second for a silent peer
	defer cancel()
	st, err := api.Get(ctx, "unix:"+n.socket())
	if err != nil || len(st.Pipelines) == 0 {
		return p
	}
	return st.Pipelines[0]
}

// writeNumbers writes a file of numbered lines.
func writeNumbers(t *testing.T, path string, n int) {
	t.Helper()
	var b bytes.Buffer
	for i := range n {
		fmt.Fprintf(&b, "%d of a file that is read once\n", i)
	}
	if err := os.WriteFile(path, b.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
}
