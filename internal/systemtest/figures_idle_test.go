package systemtest

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

const idlePipeline = `
pipeline: idle
graph: in -> work -> out
roles:
  in:   {tap: {file: in.txt, follow: true}}
  work: {exec: [cat], procs: 1}
  out:  {sink: {file: out.txt}}
`

// TestFigureIdle measures the CPU use of 30 nodes whose pipeline waits for input, and how soon they replace their
// leader in that state.
func TestFigureIdle(t *testing.T) {
	tier.In(t, tier.Figures)
	nodeSpecs := []string{"n0", "n1", "n2", "in=in", "out=out"}
	for len(nodeSpecs) < 30 {
		nodeSpecs = append(nodeSpecs, fmt.Sprintf("w%d=work", len(nodeSpecs)))
	}
	tc := newTestCluster(t, idlePipeline, nodeSpecs...)
	tc.writeFile("in.txt", "a line\n")
	for _, n := range tc.nodes {
		n.start()
		n.awaitLog("node ")
	}
	tc.awaitStatus("all nodes, and the line at the sink", func(st api.Status) bool {
		return len(st.Nodes) == len(nodeSpecs) && hasLiveVoters(3)(st) && len(st.Pipelines) == 1 && st.Pipelines[0].RecordsOut == 1
	})
	time.Sleep(45 * time.Second) // Let gossip settle and the connections from startup close.
	const window = 20 * time.Second
	before := tc.cpuTimes()
	time.Sleep(window)
	after := tc.cpuTimes()

	st := tc.awaitStatus("a leader", func(st api.Status) bool { return st.Leader != "" })
	cpuPercent := func(name string) float64 { return float64((after[name]-before[name])*10_000/window) / 100 }
	var voters, others []float64
	for _, n := range st.Nodes {
		if n.Voter && n.ID != st.Leader {
			voters = append(voters, cpuPercent(n.ID))
		} else if !n.Voter {
			others = append(others, cpuPercent(n.ID))
		}
	}
	slices.Sort(others)
	tier.AtMost(t, "the idle leader, in % of a core", cpuPercent(st.Leader), 2)
	tier.AtMost(t, "another idle voter, in % of a core", slices.Max(voters), 0.5)
	tier.AtMost(t, "the median of the other idle nodes, in % of a core", others[len(others)/2], 0.5)
	tier.AtMost(t, "the most of the other idle nodes, in % of a core", slices.Max(others), 0.5)

	killed := time.Now()
	tc.kill(tc.node(st.Leader))
	time.Sleep(2 * time.Second) // A status request would contact all nodes and slow the election down.
	next := tc.awaitStatus("the next leader", func(now api.Status) bool { return now.Term > st.Term })
	i := slices.IndexFunc(next.Elections, func(e api.Election) bool { return e.Term > st.Term })
	tier.AtMost(t, "the idle leader's replacement", time.UnixMilli(next.Elections[i].CommittedMS).Sub(killed).Round(time.Millisecond), time.Second)
}

// cpuTimes returns the CPU time of each node. It reads /proc, since an API request would wake the nodes.
func (tc *testCluster) cpuTimes() map[string]time.Duration {
	times := make(map[string]time.Duration)
	for _, n := range tc.nodes {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", n.cmd.Process.Pid)) // The pattern is valid.
		if len(threads) == 0 {
			tc.t.Skip("this system has no /proc/PID/task/TID/schedstat")
		}
		for _, path := range threads {
			var ran time.Duration
			text, err := os.ReadFile(path)
			if err == nil {
				_, err = fmt.Sscan(string(text), &ran)
			}
			if err != nil {
				tc.t.Fatal(err)
			}
			times[n.name] += ran
		}
	}
	return times
}
