// Command pages writes the pages of four runs into a directory, for TestPageOfSimulation in internal/systemtest, which may not
// import the simulator's packages. Its second argument is the text of all that a user can name. It prints what the page of
// the one real run must show.
package main

import (
	"bytes"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"weir/sim"
	"weir/sim/internal/check"
	"weir/sim/internal/simmodel"
	"weir/sim/internal/simpage"
	"weir/sim/internal/timeline"
	"weir/topology"
)

func main() {
	dir, markup := os.Args[1], os.Args[2]
	scenario, err := sim.ParseScenario("short", "nodes 6\nrate 100\nlength 10s\nat 5s kill leader for 2s\nat 6s cut all -> rest for 1s\n", sim.Shape{})
	if err != nil {
		log.Fatal(err)
	}
	held := sim.Run(sim.Config{Scenario: scenario, Seed: 7})
	finding := simmodel.Finding{Counts: simmodel.Counts{Lost: 3}, Text: "role in reads stdin", Example: markup, Remedy: "read a file"}
	for name, result := range map[string]*sim.Result{
		"held":      held,
		"violated":  newViolatedRun(markup),
		"abandoned": {Tally: check.Tally{Read: 10, Acked: 7, Abandoned: 3}},
		"allowed":   {Outcome: &simmodel.Outcome{Findings: []simmodel.Finding{finding}}},
	} {
		var html bytes.Buffer
		if err := simpage.Write(&html, simpage.Run{Scenario: markup, About: markup, Result: result}); err != nil {
			log.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name+".html"), html.Bytes(), 0o600); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println(held.LeaderChanges, len(held.Timeline.Elections), held.Timeline.Elections[1].Leader, held.Acked)
}

// newViolatedRun returns a run of 300 nodes with a violation at a merge. The offending record contains HTML markup.
func newViolatedRun(markup string) *sim.Result {
	h := new(check.History)
	for n := range 300 {
		h.Add(check.Event{Kind: check.EventStarted, Node: topology.NodeID(fmt.Sprint("work-", n+1))})
	}
	h.Add(check.Event{At: time.Second, Kind: check.EventRead, Node: "work-1", Record: 7})
	h.Add(check.Event{At: 2 * time.Second, Kind: check.EventParts, Node: "work-200", Record: 7, Text: markup})
	h.Add(check.Event{At: 8 * time.Second, Kind: check.EventOver})
	res := &sim.Result{Seed: 1, History: h, Timeline: timeline.Timeline{End: 8 * time.Second}}
	res.Violations, res.Properties = check.Verify(h, check.Expect{})
	return res
}
