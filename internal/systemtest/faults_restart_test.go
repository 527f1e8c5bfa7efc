package systemtest

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

// leaderKills is how often TestLeaderKilledRepeatedly kills the leader.
var leaderKills = flag.Int("leader-kills", tier.Size(1, 20), "how often the leader is killed")

const restartPipeline = `
pipeline: tended
graph: in -> work -> out
roles:
  in:   %s
  work: {exec: [perl, -pe, 'BEGIN { $| = 1 } s/$/ $ENV{WEIR_NODE}/'], mode: line, nodes: 2}
  out:  {sink: {file: out.txt}}
`

// TestLeaderKilledRepeatedly kills the leader while records flow, and restarts it with its data directory. Another node
// must take over quickly, and nothing may be lost.
func TestLeaderKilledRepeatedly(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak, tier.Figures)
	const rate, down, up = 400, 5 * time.Second, 2 * time.Second
	tc := newTestCluster(t, fmt.Sprintf(restartPipeline, counterRole(rate)), "v1", "v2", "v3", "in=in", "w1=work", "w2=work", "out=out")
	tc.startVotersFirst(tc.nodes)
	tc.awaitOutput()
	var gaps []time.Duration
	for range *leaderKills {
		leader := tc.node(tc.awaitStatus("three voters", hasExpendableVoters).Leader)
		killed := time.Now()
		tc.kill(leader)
		after := func(e api.Election) bool { return e.CommittedMS >= killed.UnixMilli() }
		st := tc.awaitStatus("another leader", func(st api.Status) bool { return st.Quorum && slices.ContainsFunc(st.Elections, after) })
		gaps = append(gaps, time.UnixMilli(st.Elections[slices.IndexFunc(st.Elections, after)].CommittedMS).Sub(killed))
		electedAt := time.Now()
		tc.awaitOutput()
		tier.AtMost(t, "the next line", time.Since(electedAt), 2*time.Second)
		time.Sleep(time.Until(killed.Add(down))) // downtime
		leader.start()
		time.Sleep(up) // uptime before the next kill
	}
	tc.finishAndCheck(stopCounter(t, tc.dir))
	slices.Sort(gaps)
	t.Logf("kill -9 to the next leader's first commit, %d times: p50 %v, p99 %v; %v", len(gaps), gaps[len(gaps)/2], gaps[len(gaps)-1], gaps)
	tier.AtMost(t, "the slowest election", gaps[len(gaps)-1], 2*time.Second)
}

// TestAllKilledAtOnce kills all nodes simultaneously, and restarts them in a different order and on different ports.
func TestAllKilledAtOnce(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	const lines, rate = 10_000, 1000
	tc := newTestCluster(t, fmt.Sprintf(restartPipeline, generatorRole(lines, rate)), "v1", "v2", "v3", "in=in", "w1=work", "w2=work", "out=out")
	tc.startVotersFirst(tc.nodes)
	before := tc.awaitStatus("three voters and lines", func(st api.Status) bool {
		return hasExpendableVoters(st) && len(st.Nodes) == 7 && len(st.Pipelines) == 1 && st.Pipelines[0].LinesOut > 100
	})
	tc.kill(tc.nodes...)
	info, err := os.Stat(tc.path("out.txt"))
	if err != nil {
		t.Fatal(err)
	}
	tc.assignPorts()
	first := tc.node("w2")
	first.start()
	first.awaitLog(`msg="waiting for a majority of the voters to elect a leader" node=w2`)
	for _, name := range []string{"out", "v3", "in", "v1", "w1", "v2"} {
		tc.node(name).start()
		time.Sleep(200 * time.Millisecond) // Stagger the starts.
	}
	last := time.Now()
	tc.awaitOutput()
	t.Logf("figure: lines at the sink after the last voter's start: %v", time.Since(last))
	after := tc.awaitStatus("all nodes", func(st api.Status) bool { return hasLiveVoters(3)(st) && len(st.Nodes) == 7 })
	if after.Cluster != before.Cluster || !slices.Equal(after.Voters, before.Voters) || after.Term <= before.Term || after.Epoch < before.Epoch {
		t.Errorf("came back as %+v, was %+v", after, before)
	}
	if now, err := os.Stat(tc.path("out.txt")); err != nil {
		t.Error(err)
	} else if now.Size() < info.Size() {
		t.Errorf("the sink's file was emptied: it had %d bytes and has %d", info.Size(), now.Size())
	}
	tc.finishAndCheck(lines)
}

// TestWorkerJoinsWithoutALeader starts a worker while there is no quorum. It must receive records as soon as there is a
// leader again.
func TestWorkerJoinsWithoutALeader(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newTestCluster(t, fmt.Sprintf(restartPipeline, counterRole(300)), "v1", "v2", "v3", "in=in", "w1=work", "out=out", "late=work")
	late := tc.node("late")
	tc.startVotersFirst(tc.nodes[:6])
	tc.awaitStatus("three voters", hasExpendableVoters)
	tc.awaitOutput()
	dead := tc.nodes[:2]
	tc.kill(dead...)
	late.seeds = []*testNode{tc.node("in")}
	tc.awaitStatus("no quorum", func(st api.Status) bool { return !st.Quorum })
	late.start()
	late.awaitLog(`serves="nothing yet"`)
	served := func() bool {
		b, err := os.ReadFile(tc.path("out.txt"))
		if err != nil {
			t.Fatal(err)
		}
		return bytes.Contains(b, []byte(" late\n"))
	}
	if served() {
		t.Fatal("it got records without a leader to admit it")
	}
	tc.awaitOutput() // The other nodes keep working meanwhile.
	dead[0].start()
	tc.awaitStatus("a quorum", func(st api.Status) bool { return st.Quorum })
	electedAt := time.Now()
	tc.waitFor("records at the late worker", served)
	t.Logf("records at the late worker %v after a leader was seen", time.Since(electedAt))
}

// TestTerminatedLeaderHandsOver stops the leader gracefully. Another node must lead before the process exits, and a
// fourth node must become a voter in its place.
func TestTerminatedLeaderHandsOver(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newTestCluster(t, fmt.Sprintf(restartPipeline, counterRole(300)), "v1", "v2", "v3", "v4", "in=in", "w1=work", "w2=work", "out=out")
	tc.startVotersFirst(tc.nodes)
	tc.awaitOutput()
	st := tc.awaitStatus("all nodes, and three voters", func(st api.Status) bool { return hasExpendableVoters(st) && len(st.Nodes) == len(tc.nodes) })
	leader := tc.node(st.Leader)
	leader.stopGracefully()
	ended := time.Now()
	after := tc.awaitStatus("another leader, three voters", func(now api.Status) bool {
		return hasLiveVoters(3)(now) && now.Term > st.Term && !slices.Contains(now.Voters, st.Leader)
	})
	took := ended.Sub(time.UnixMilli(after.Elections[len(after.Elections)-1].CommittedMS))
	t.Logf("another led %v before the end; voters %v, then %v", took, st.Voters, after.Voters)
	if took < 0 || after.Term != st.Term+1 {
		t.Errorf("leadership moved %v after the process was gone, %d terms later", -took, after.Term-st.Term)
	}
}
