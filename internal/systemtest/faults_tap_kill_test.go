package systemtest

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

	"weir/consensus/state"
	"weir/internal/tier"
	"weir/node/api"
)

// tapKills is how often TestTapKilledRepeatedly kills the tap.
var tapKills = flag.Int("tap-kills", tier.Size(1, 20), "how often the tap is killed")

// maxRedeliveries is how many records of a link may be sent again after a node dies. It equals the link's window.
const maxRedeliveries = 4096

const copyPipeline = `
pipeline: copied
graph: in -> work -> out
roles:
  in:   {tap: {file: in.txt}, records: line}
  work: {exec: [perl, -ne, '$| = 1; select(undef, undef, undef, 0.0003); print'], mode: line, procs: 2}
  out:  {sink: {file: out.txt}}
`

// TestTapKilledRepeatedly kills the node that reads a file, and restarts it with its data directory. The tap must
// resume from its checkpoint within a second.
func TestTapKilledRepeatedly(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak, tier.Figures)
	lines := 10_000 * *tapKills
	tc := newTestCluster(t, copyPipeline, "v1", "in=in", "work=work", "out=out")
	writeNumbers(t, tc.path("in.txt"), lines)
	for _, n := range tc.nodes {
		n.start()
	}
	tc.awaitOutput()
	tap := tc.node("in")
	var took []time.Duration
	var acked uint64
	for range *tapKills {
		acked = tc.awaitCheckpoint(acked)
		tc.kill(tap)
		start := time.Now()
		tap.start()
		tc.waitFor("the tap reads on", func() bool { return tap.recordsRead() > 0 })
		took = append(took, time.Since(start))
	}
	tc.finishAndCheck(lines)
	slices.Sort(took)
	t.Logf("start to first record read, %d times: p50 %v, most %v", len(took), took[len(took)/2], took[len(took)-1])
	tier.AtMost(t, "the slowest start", took[len(took)-1], 2*time.Second)
	checkNoDuplicates(t, tc)
	duplicates := tc.awaitStatus("the counts of the sink", func(st api.Status) bool { return len(st.Pipelines) == 1 }).Pipelines[0].Duplicates
	t.Logf("%d records came to the sink again, %d a kill", duplicates, duplicates/uint64(*tapKills))
	if most := uint64(*tapKills * maxRedeliveries); duplicates > most {
		t.Errorf("%d records came again, at most %d in all windows", duplicates, most)
	}
}

// awaitCheckpoint waits until the Raft log has a checkpoint of the only partition that covers more than beyond records,
// and returns how many it covers. A status has no checkpoints, so it reads them from a backup of the first node.
func (tc *testCluster) awaitCheckpoint(beyond uint64) (acked uint64) {
	tc.t.Helper()
	tc.waitFor(fmt.Sprint("a checkpoint beyond record ", beyond), func() bool {
		var file bytes.Buffer
		if _, err := api.CopyBackup(tc.t.Context(), "unix:"+tc.nodes[0].socket(), &file); err != nil {
			return false
		}
		backup, err := api.ReadBackup(&file, "the backup")
		if err != nil {
			tc.t.Fatal(err)
		}
		var state state.State
		if err := json.Unmarshal(backup.State, &state); err != nil {
			tc.t.Fatal(err)
		}
		if len(state.Pipelines) == 1 && len(state.Pipelines[0].Claims) == 1 {
			acked = state.Pipelines[0].Claims[0].Next
		}
		return acked > beyond
	})
	return acked
}

// checkNoDuplicates fails if the sink's file has a line twice.
func checkNoDuplicates(t *testing.T, tc *testCluster) {
	t.Helper()
	if _, duplicates := countDistinctLines(t, tc.path("out.txt")); duplicates > 0 {
		t.Errorf("%d lines came twice", duplicates)
	}
}

// recordsRead returns how many records the node's tap has read since it started, or 0 if the node does not respond.
func (n *testNode) recordsRead() uint64 { return n.pipelineStats().RecordsIn }

// pipelineStats returns the node's view of its pipeline, or the zero value if the node does not respond.
func (n *testNode) pipelineStats() (p api.Pipeline) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second) // The node itself waits a second for an unresponsive peer.
	defer cancel()
	st, err := api.Get(ctx, "unix:"+n.socket())
	if err != nil || len(st.Pipelines) == 0 {
		return p
	}
	return st.Pipelines[0]
}

// writeNumbers writes a file of n numbered lines.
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
