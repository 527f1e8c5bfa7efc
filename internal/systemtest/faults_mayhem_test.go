package systemtest

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

var (
	mayhemDuration = flag.Duration("mayhem", tier.Size(4*time.Second, time.Minute), "how long TestMayhem kills processes")
	mayhemSeed     = flag.Uint64("mayhem-seed", tier.Size(1, rand.Uint64()), "what fixes whom it kills")
)

// TestMayhem kills and restarts a random tap, worker, sink or leader every 2 s, while 20,000 lines per second flow.
// Every line must reach the sink exactly once, and none may become a dead letter.
func TestMayhem(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak, tier.Figures)
	const (
		rate         = 20_000
		killInterval = 2 * time.Second
		maxRSS       = 200  // in MiB, for each node
		window       = 4096 // the most unacked records on a link
	)
	lines := rate * int(*mayhemDuration/time.Second)
	tc := newTestCluster(t, fmt.Sprintf(`
pipeline: mayhem
graph: in -> work -> pass -> out
roles:
  in:   {tap: {generate: {records: %d, size: 60, rate: %d}}, records: line}
  work: {exec: [perl, -pe, 'BEGIN { $| = 1 } s/$/ x/'], mode: line, nodes: 2}
  pass: {exec: [cat], mode: line, nodes: 2}
  out:  {sink: {file: out.txt}}
`, lines, rate), "v1", "v2", "v3", "in=in", "w1=work", "w2=work", "p1=pass", "p2=pass", "out=out")
	for _, n := range tc.nodes {
		n.start()
	}
	t.Logf("-mayhem %v -mayhem-seed %d", *mayhemDuration, *mayhemSeed)
	random := rand.New(rand.NewPCG(*mayhemSeed, 0))
	tc.awaitOutput()
	tc.awaitStatus("three voters", hasLiveVoters(3))

	victims := []string{"in", "w1", "w2", "p1", "p2", "out", "leader"}
	killed := make(map[string]int)
	var duplicates, read, kills, rss uint64
	for end := time.Now().Add(*mayhemDuration); time.Now().Before(end); kills++ {
		next := time.Now().Add(killInterval)
		st := tc.awaitStatus("a leader", func(st api.Status) bool {
			return st.Quorum && st.Leader != "" && len(st.Pipelines) == 1
		})
		target := victims[random.IntN(len(victims))]
		name := target
		if target == "leader" {
			name = st.Leader
		}
		victim := tc.node(name)
		if victim.cmd == nil {
			continue // Nodes that have not noticed its death still name it as the leader.
		}
		killed[target]++
		switch victim.name {
		case "in":
			read += victim.recordsRead() // Counters restart with the process.
		case "out":
			duplicates += victim.pipelineStats().Duplicates // Counters restart with the process.
		}
		rss = max(rss, victim.peakRSS())
		tc.kill(victim)
		time.Sleep(time.Duration(random.IntN(1000)) * time.Millisecond) // Vary the downtime.
		victim.start()
		time.Sleep(time.Until(next)) // Pace the kills.
	}
	tc.finishAndCheck(lines)
	duplicates += tc.node("out").pipelineStats().Duplicates
	read += tc.node("in").recordsRead()
	for _, n := range tc.nodes {
		rss = max(rss, n.peakRSS())
	}
	// A tap resumes at its oldest unacked record. That can be more than a window back, if the records of a dead worker are
	// still being retried one at a time. TestTapKilledRepeatedly checks the bound for a tap that dies alone.
	reread := read - min(read, uint64(lines))
	t.Logf("killed %v; the sink was given %d records that it had, the tap had read %d again", killed, duplicates, reread)
	if most := kills*window + reread; duplicates > most {
		t.Errorf("%d records came again after %d kills: at most %d", duplicates, kills, most)
	}
	tier.AtMost(t, "peak MiB of a node", toMiB(rss), maxRSS)
	deadLetters := tc.listDeadLetters()
	if strings.Contains(string(deadLetters), `"role"`) {
		t.Errorf("dead letters of innocent records:\n%s", deadLetters)
	}
}

// toMiB converts bytes to MiB, rounding up.
func toMiB[T int64 | uint64](bytes T) T { return (bytes + 1<<20 - 1) >> 20 }

// peakRSS returns the peak resident memory of the node's process, in bytes.
func (n *testNode) peakRSS() uint64 {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.cmd.Process.Pid))
	if err != nil {
		n.cluster.t.Fatal(err)
	}
	_, after, _ := strings.Cut(string(b), "VmHWM:")
	kib, err := strconv.ParseUint(strings.Fields(after)[0], 10, 64)
	if err != nil {
		n.cluster.t.Fatal(err)
	}
	return kib << 10
}
