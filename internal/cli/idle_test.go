package cli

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

// TestFigureIdle measures what 30 nodes cost while their pipeline waits for input, and how soon their leader is replaced then.
func TestFigureIdle(t *testing.T) {
	tier.In(t, tier.Figures)
	places := []string{"n0", "n1", "n2", "in=in", "out=out"}
	for len(places) < 30 {
		places = append(places, fmt.Sprintf("w%d=work", len(places)))
	}
	h := newHand(t, idlePipeline, places...)
	h.writeFile("in.txt", "a line\n")
	for _, n := range h.nodes {
		n.start()
		n.says("node ")
	}
	h.until("all nodes, and the line at the sink", func(st api.Status) bool {
		return len(st.Nodes) == len(places) && votes(3)(st) && len(st.Pipelines) == 1 && st.Pipelines[0].RecordsOut == 1
	})
	time.Sleep(45 * time.Second) // gossip comes to rest, and the connections of the start are closed
	const window = 20 * time.Second
	before := h.cpuTimes()
	time.Sleep(window)
	after := h.cpuTimes()

	st := h.until("a leader", func(st api.Status) bool { return st.Leader != "" })
	share := func(name string) float64 { return float64((after[name]-before[name])*10_000/window) / 100 }
	var voters, others []float64
	for _, n := range st.Nodes {
		if n.Voter && n.ID != st.Leader {
			voters = append(voters, share(n.ID))
		} else if !n.Voter {
			others = append(others, share(n.ID))
		}
	}
	slices.Sort(others)
	tier.AtMost(t, "the idle leader, in % of a core", share(st.Leader), 2)
	tier.AtMost(t, "another idle voter, in % of a core", slices.Max(voters), 0.5)
	tier.AtMost(t, "the median of the other idle nodes, in % of a core", others[len(others)/2], 0.5)
	tier.AtMost(t, "the most of the other idle nodes, in % of a core", slices.Max(others), 0.5)

	killed := time.Now()
	h.kill(h.place(st.Leader))
	time.Sleep(2 * time.Second) // a status would ask all nodes, and so slow the election down
	next := h.until("the next leader", func(now api.Status) bool { return now.Term > st.Term })
	i := slices.IndexFunc(next.Elections, func(e api.Election) bool { return e.Term > st.Term })
	tier.AtMost(t, "the idle leader's replacement", time.UnixMilli(next.Elections[i].CommittedMS).Sub(killed).Round(time.Millisecond), time.Second)
}

// cpuTimes returns how long the threads of each node have run. It reads that from Linux, since a question would wake the nodes.
func (h *hand) cpuTimes() map[string]time.Duration {
	times := make(map[string]time.Duration)
	for _, n := range h.nodes {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", n.cmd.Process.Pid)) // the pattern is valid
		if len(threads) == 0 {
			h.t.Skip("this system has no /proc/PID/task/TID/schedstat")
		}
		for _, path := range threads {
			var ran time.Duration
			text, err := os.ReadFile(path)
			if err == nil {
				_, err = fmt.Sscan(string(text), &ran)
			}
			if err != nil {
				h.t.Fatal(err)
			}
			times[n.name] += ran
		}
	}
	return times
}
