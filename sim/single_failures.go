package sim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/sim/internal/check"
	"weir/sim/internal/simmodel"
	"weir/sim/internal/timeline"
	"weir/topology"
)

// This file answers "what if one thing fails?" for a user's pipeline. It generates one short scenario for each single
// failure, and computes the cost of the failure from a run of that scenario. All functions are pure.

const (
	// failureAt is when the failure happens. A small cluster has chosen its voters by then.
	failureAt = 5 * time.Second
	// steadyPeriod is how long records flow steadily before the failure, and how long the run continues after it has ended.
	steadyPeriod = 2 * time.Second
	// failureDuration is roughly how long a supervisor needs to notice a crash and restart the node.
	failureDuration = 5 * time.Second
	// maxFailureRate limits the input rate, in lines per second, unless the user sets one. It keeps the simulation cheap: at
	// 1000 lines per second, all scenarios for a pipeline with a merge together took 30 CPU seconds.
	maxFailureRate = 200
	// defaultFailureNodes is the size of the smallest cluster that survives the loss of a voter.
	defaultFailureNodes = 3
	// maxFailureNodes limits the run time, which grows with the square of the number of nodes.
	maxFailureNodes = 32
)

// A Failure is a scenario in which exactly one thing fails. Its About field says what.
type Failure struct {
	Scenario
	Text string // the text from which ParseScenario produces Scenario
}

// Failures returns a scenario for each single failure of a pipeline file's cluster. shape supplies the file's graph and
// roles.
//
// text, which may be empty, is a scenario that describes the nodes and the load. It has one statement per line, such as
// "nodes 3". Statements that inject faults, which are called steps, are ignored. Unless the text assigns roles to nodes,
// each node serves several roles.
func Failures(name, text string, shape Shape) ([]Failure, error) {
	if len(text) > maxScenarioBytes {
		return nil, &ScenarioError{Name: name, Text: fmt.Sprintf("the text has more than %d bytes", maxScenarioBytes)}
	}
	ignored := append([]string{"about", "length", "at", "every"}, allVerbs...) // allVerbs lists the actions of steps, such as kill.
	text = filterStatements(text, func(word string) bool { return !slices.Contains(ignored, word) })
	// The last argument makes each node serve several roles, as in a small real cluster.
	s, err := parseScenario(name, text, shape, true)
	switch {
	case err != nil:
		return nil, err
	case s.Real == nil: // Real is the user's pipeline, as opposed to a synthetic workload.
		return nil, &ScenarioError{Name: name, Text: "single failures need a pipeline file"}
	case len(s.placement) > maxFailureNodes:
		return nil, &ScenarioError{Name: name, Text: fmt.Sprintf("nodes %d: single failures are tried on at most %d", len(s.placement), maxFailureNodes)}
	}
	// Drop the statements that declare nodes and their disks, which are rebuilt below. "bare" declares nodes without a role.
	rest := filterStatements(text, func(word string) bool { return !slices.Contains([]string{"node", "nodes", "bare", "disks"}, word) })
	// Placement returns a "node" statement for each node, which lists its roles.
	cluster := strings.TrimSpace(s.Placement() + strings.TrimSpace(rest))
	if !strings.Contains(cluster, "\nrate ") {
		cluster += fmt.Sprintf("\nrate %d", min(s.Rate, maxFailureRate))
	}
	if s.Disks {
		cluster += "\ndisks"
	}
	var all []Failure
	for _, failure := range s.singleFailures() {
		f := Failure{Text: fmt.Sprintf("about %s\n%s\nlength %v\nat %v %s\n",
			failure.about, cluster, failureAt+failureDuration+steadyPeriod, failureAt, failure.step)}
		f.Scenario, err = ParseScenario(name, f.Text, shape)
		if err != nil {
			return nil, err
		}
		all = append(all, f)
	}
	return all, nil
}

// filterStatements removes the comments from a scenario text, and the statements whose first word keep rejects. Line
// numbers are preserved, for error messages.
func filterStatements(text string, keep func(word string) bool) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		if words := strings.Fields(line); len(words) > 0 && keep(words[0]) {
			b.WriteString(strings.Join(words, " "))
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// singleFailure pairs the description of a failure in a report with the scenario step that causes it.
type singleFailure struct{ about, step string }

// singleFailures lists the failures to try: the death of each node (temporary and permanent), of the leader and of a
// majority of the voters, a slow node, full disks, and stalled sinks.
func (s *Scenario) singleFailures() (all []singleFailure) {
	add := func(about, step string) { all = append(all, singleFailure{about, step}) }
	forClause := " for " + timeline.FormatDuration(failureDuration)
	for _, n := range s.placement {
		add(n.name+" dies"+forClause, "kill "+n.name+forClause)
		add(n.name+" dies for good", "kill "+n.name)
	}
	add("the leader dies"+forClause, "kill leader"+forClause)
	add("a majority of voters dies"+forClause, "kill leader random follower"+forClause) // The step kills the leader and one random follower.

	var sinks, diskWriters []string // diskWriters has one node for each role that writes to its local disk.
	for _, r := range s.Roles {
		if r.Kind == topology.KindSink {
			sinks = append(sinks, r.Name)
		}
		if r.Kind == topology.KindWhole || s.Real.WritesLocally(r.Name) {
			diskWriters = append(diskWriters, s.nodeNames(r.Name)[0])
		}
	}
	// Slow down the first node of the last role, which is usually a sink.
	last := s.nodeNames(s.Roles[len(s.Roles)-1].Name)[0]
	add(last+" is 10x slower"+forClause, "slow "+last+" 10x"+forClause)
	if diskWriters == nil {
		diskWriters = []string{last}
	}
	slices.Sort(diskWriters)
	for _, name := range slices.Compact(diskWriters) {
		add(name+" has a full disk"+forClause, "full "+name+forClause)
	}
	for _, role := range sinks {
		add("sink "+role+" stalls"+forClause, "stall "+role+forClause)
	}
	return all
}

// A Cost describes the effect of a failure on a pipeline.
type Cost struct {
	simmodel.Outcome               // the differences from a run without faults
	MayRepeat        bool          // the failure can cause duplicates with these taps and sinks, even if this run had none
	Killed           []string      // the names of the nodes that died
	Pause            time.Duration // how long the failure delayed acks; meaningless if the pipeline never finished (Outcome.Stuck)
}

// Cost computes the cost of the failure from the result of running it. One run may be lucky and hit no record in
// flight, so Cost adds the losses and duplicates that the roles of the killed nodes allow in principle.
func (f *Failure) Cost(res *Result) (c Cost) {
	if res.Outcome == nil {
		return c
	}
	c.Outcome = *res.Outcome
	c.Findings = slices.Clone(c.Findings)
	c.Pause = measurePause(res.History)
	for _, e := range res.History.All {
		if e.Kind == check.EventOver { // the run has ended; later kills are only its cleanup
			break
		}
		if e.Kind == check.EventKilled {
			c.Killed = append(c.Killed, check.NameOf(e.Node))
		}
	}
	slices.Sort(c.Killed)
	for _, name := range c.Killed {
		for _, role := range f.rolesOf(name) {
			// Risk says what the death of one of the role's nodes can cause: data loss if Loses is set, and otherwise duplicates.
			// c.Stuck is the reason why the pipeline has not finished, if any. Duplicates are not reported for such a pipeline.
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

// measurePause returns how long the failure held up the input.
//
// For each input partition, it follows the point up to which all lines are acked, and finds the longest time for which that
// point stood still. A line that is held up therefore counts even while later lines overtake it. From that time it
// subtracts the longest such standstill in the steady period before the failure. Lines that are never acked are ignored.
func measurePause(h *check.History) time.Duration {
	acked := make(map[uint64]time.Duration)
	for _, e := range h.All {
		if e.Kind == check.EventAcked && acked[e.Record] == 0 {
			acked[e.Record] = e.At
		}
	}
	var usual, longest time.Duration
	allAckedAt := make(map[uint64]time.Duration) // by input: when all lines so far had been acked
	for _, line := range slices.Sorted(maps.Keys(acked)) {
		// The high bits of a line's number identify its input partition.
		input, at := line>>check.RecordBits, acked[line]
		switch prev := allAckedAt[input]; {
		case at > failureAt:
			longest = max(longest, at-cmp.Or(prev, failureAt))
		case prev >= failureAt-steadyPeriod:
			usual = max(usual, at-prev)
		}
		allAckedAt[input] = max(allAckedAt[input], at)
	}
	return max(longest-usual, 0)
}
