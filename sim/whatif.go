package sim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/internal/simmodel"
	"weir/sim/check"
	"weir/topology"
)

// This file is pure.

const (
	// failureAt leaves a small cluster the time to choose its voters, and to flow steadily for steadyFor.
	failureAt = 5 * time.Second
	steadyFor = 2 * time.Second
	// failureLasts is about as long as a supervisor needs to notice a crash and to restart a node.
	failureLasts = 5 * time.Second
	// failureRateMax bounds the default rate, in lines a second. A merge of 1000 needs 30 CPU seconds for one table (measured).
	failureRateMax = 200
	// failureNodesDefault is the smallest cluster that survives the loss of a voter.
	failureNodesDefault = 3
	// failureNodesMax bounds the time, which grows with the square of the nodes.
	failureNodesMax = 32
)

// A Failure is a scenario in which one thing fails. Its About says which.
type Failure struct {
	Scenario
	Text string // ParseScenario makes the same scenario of it.
}

// Failures returns each single failure of a pipeline file's cluster. The text, which may be empty, describes the nodes and the load,
// and its steps are left out. Unless it places the roles, the nodes share them.
func Failures(name, text string, shape Shape) ([]Failure, error) {
	if len(text) > scenarioBytesMax {
		return nil, &ScenarioError{Name: name, Text: fmt.Sprintf("the text has more than %d bytes", scenarioBytesMax)}
	}
	ignored := append([]string{"about", "length", "at", "every"}, verbs...)
	text = statements(text, func(word string) bool { return !slices.Contains(ignored, word) })
	s, err := parseScenario(name, text, shape, true)
	switch {
	case err != nil:
		return nil, err
	case s.Real == nil:
		return nil, &ScenarioError{Name: name, Text: "single failures need a pipeline file"}
	case len(s.placed) > failureNodesMax:
		return nil, &ScenarioError{Name: name, Text: fmt.Sprintf("nodes %d: single failures are tried on at most %d", len(s.placed), failureNodesMax)}
	}
	rest := statements(text, func(word string) bool { return !slices.Contains([]string{"node", "nodes", "bare", "disks"}, word) })
	cluster := strings.TrimSpace(s.Placement() + strings.TrimSpace(rest))
	if !strings.Contains(cluster, "\nrate ") {
		cluster += fmt.Sprintf("\nrate %d", min(s.Rate, failureRateMax))
	}
	if s.Disks {
		cluster += "\ndisks"
	}
	var all []Failure
	for _, one := range s.singleFailures() {
		f := Failure{Text: fmt.Sprintf("about %s\n%s\nlength %v\nat %v %s\n", one.about, cluster, failureAt+failureLasts+steadyFor, failureAt, one.step)}
		f.Scenario, err = ParseScenario(name, f.Text, shape)
		if err != nil {
			return nil, err
		}
		all = append(all, f)
	}
	return all, nil
}

// statements returns the statements of a text whose first word is wanted. They stay on their lines.
func statements(text string, wanted func(word string) bool) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		if words := strings.Fields(line); len(words) > 0 && wanted(words[0]) {
			b.WriteString(strings.Join(words, " "))
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// singleFailure is the text of a step, and what a report calls it.
type singleFailure struct{ about, step string }

func (s *Scenario) singleFailures() (all []singleFailure) {
	add := func(about, step string) { all = append(all, singleFailure{about, step}) }
	while := " for " + shortTime(failureLasts)
	for _, n := range s.placed {
		add(n.name+" dies"+while, "kill "+n.name+while)
		add(n.name+" dies for good", "kill "+n.name)
	}
	add("the orchestrator dies"+while, "kill leader"+while)
	add("a majority of voters dies"+while, "kill leader random follower"+while)

	var sinks, writers []string
	for _, r := range s.Roles {
		if r.Kind == topology.KindSink {
			sinks = append(sinks, r.Name)
		}
		if r.Kind == topology.KindWhole || s.Real.WritesLocally(r.Name) {
			writers = append(writers, s.nodeNames(r.Name)[0])
		}
	}
	last := s.nodeNames(s.Roles[len(s.Roles)-1].Name)[0]
	add(last+" is 10x slower"+while, "slow "+last+" 10x"+while)
	if writers == nil {
		writers = []string{last}
	}
	slices.Sort(writers)
	for _, name := range slices.Compact(writers) {
		add(name+" has a full disk"+while, "full "+name+while)
	}
	for _, role := range sinks {
		add("sink "+role+" stalls"+while, "stall "+role+while)
	}
	return all
}

// A Cost is what a failure does to a pipeline.
type Cost struct {
	simmodel.Outcome
	MayRepeat bool          // The traits allow duplicates.
	Killed    []string      // the nodes that have died
	Pause     time.Duration // It has no meaning if the pipeline is stuck.
}

// Cost reads the cost of the failure from a run of it. It adds what the traits of the dead nodes' roles allow, since one run may be lucky.
func (f *Failure) Cost(res *Result) (c Cost) {
	if res.Outcome == nil {
		return c
	}
	c.Outcome = *res.Outcome
	c.Findings = slices.Clone(c.Findings)
	c.Pause = pauseIn(res.History)
	for _, e := range res.History.All {
		if e.Kind == check.EventOver {
			break
		}
		if e.Kind == check.EventKilled {
			c.Killed = append(c.Killed, check.NameOf(e.Node))
		}
	}
	slices.Sort(c.Killed)
	for _, name := range c.Killed {
		for _, role := range f.rolesOf(name) {
			risk, ok := f.Real.Risk(role, len(f.nodeNames(role)), f.Disks)
			if !ok || !risk.Loses && c.Stuck != "" {
				continue
			}
			c.MayRepeat = c.MayRepeat || !risk.Loses
			if !slices.ContainsFunc(c.Findings, func(other simmodel.Finding) bool { return other.Text == risk.Text }) {
				c.Findings = append(c.Findings, risk)
			}
		}
	}
	return c
}

// pauseIn returns the longest time for which the oldest unacked line of an input stayed the same, less what was usual before the
// failure. So lines that wait count even while others pass them. Lines that are never acked do not count.
func pauseIn(h *check.History) time.Duration {
	acked := make(map[uint64]time.Duration)
	for _, e := range h.All {
		if e.Kind == check.EventAcked && acked[e.Record] == 0 {
			acked[e.Record] = e.At
		}
	}
	var usual, longest time.Duration
	reached := make(map[uint64]time.Duration) // by input: when all lines so far were acked
	for _, line := range slices.Sorted(maps.Keys(acked)) {
		input, at := line>>check.RecordBits, acked[line]
		switch before := reached[input]; {
		case at > failureAt:
			longest = max(longest, at-cmp.Or(before, failureAt))
		case before >= failureAt-steadyFor:
			usual = max(usual, at-before)
		}
		reached[input] = max(reached[input], at)
	}
	return max(longest-usual, 0)
}
