package sim

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"weir/internal/plan"
	"weir/sim/internal/load"
	"weir/sim/internal/simmodel"
	"weir/topology"
)

// This file adapts scenarios to runs with real roles, in which the nodes execute the steps of a user's pipeline file on
// sample input. By default, a scenario's roles are synthetic: stand-ins that pass on generated records.
//
// A scenario is a text with one statement per line, such as "rate 100" or "role work nodes 2". A statement can also
// schedule an action, as in "at 5s rerun". The time comes first, in clauses of two words that begin with "at", "every",
// "from" or "until". The next word names the action, and is called its verb.
//
// All functions are pure.

var (
	// realRoleOptions are the role options that a scenario may set for a real role; "takes" is its service time. The
	// pipeline file sets the rest.
	realRoleOptions = []string{"nodes", "capacity", "takes"}
	// syntheticKeywords are the first words of the statements and actions that work only with synthetic roles.
	syntheticKeywords = []string{"size", "keys", "lossy", keywordSchedule, verbOmit, verbRerun, verbReplay, verbReplace}
)

// RealShape returns the Shape for simulating a pipeline with its real roles. A Shape supplies a graph and roles that
// replace those in a scenario's text. The graph is the one written in the pipeline file: an aggregate is a single role
// in it, even if the plan splits it into two.
func RealShape(p *simmodel.Pipeline) Shape {
	// About is a description for the report. Keys is the number of distinct keys in synthetic records, which this run does
	// not use. It is set because a scenario without it is rejected if a whole-input role has several nodes. Lint has already
	// checked how the real records are keyed.
	s := Shape{Real: p, About: p.Describe(), Keys: defaultKeys}
	filePlan := simmodel.PlanOf(p.File)
	s.Graph, _ = filePlan.DeclaredGraph()
	for _, name := range s.Graph.Roles() {
		roleSpec := p.File.Roles[name]
		// A role counts as a Go handler unless the switch finds otherwise. Takes is the service time of a batch.
		r := load.Role{Name: name, Kind: topology.KindGo, Nodes: roleSpec.Nodes, Takes: simmodel.DefaultHandlerTime}
		switch {
		case roleSpec.Tap != nil:
			r.Kind = topology.KindTap
		case roleSpec.Sink != nil:
			r.Kind = topology.KindSink
			r.Takes = simmodel.DefaultSinkTime
		case p.HasState(name):
			r.Kind = topology.KindWhole // A scenario uses the kind of a whole-input role for every role with state.
			// p.Copied reports whether the state is replicated as soon as a second node serves the role. Provide that node for a
			// stateful step such as dedupe (an operator), and for a role whose "copies" key asks for more than one replica.
			if p.Copied(name) && (filePlan.Kind(name) == plan.KindOperator || roleSpec.Copies > 1) {
				r.Nodes = max(r.Nodes, 2) // the second node holds the replica
			}
		}
		s.Roles = append(s.Roles, r)
	}
	return s
}

// findSyntheticWord returns a word of the statement that cannot be used with real roles, or "" if there is none.
func findSyntheticWord(words []string) string {
	if words[0] == "role" {
		for i := 2; i < len(words); i += 2 {
			if slices.Contains(roleOptions, words[i]) && !slices.Contains(realRoleOptions, words[i]) {
				return words[i]
			}
		}
	}
	for len(words) > 2 && slices.Contains([]string{"at", "every", "from", "until"}, words[0]) {
		words = words[2:]
	}
	if slices.Contains(syntheticKeywords, words[0]) {
		return words[0]
	}
	return ""
}

// adaptToRealRoles removes everything that needs synthetic roles from a scenario text. It also limits the rate to what
// the pipeline can handle, and gives the nodes disks. The caller must already have replaced the role names in the text
// with those of the pipeline.
func adaptToRealRoles(text string, p *simmodel.Pipeline) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		switch words := strings.Fields(line); {
		case len(words) < 1:
			b.WriteString(line)
		case words[0] == "role":
			if i := slices.Index(words[2:], "nodes"); i >= 0 {
				fmt.Fprintf(&b, "role %s nodes %s\n", words[1], words[2+i+1])
			}
		case words[0] == "rate":
			rate, _ := strconv.Atoi(words[1]) // an invalid rate becomes 0, which ParseScenario rejects
			fmt.Fprintf(&b, "rate %d\n", min(rate, p.Rate()))
		case words[0] != "disks" && findSyntheticWord(words) == "":
			b.WriteString(line)
		}
	}
	return b.String() + "disks\n"
}

// referenceScenario returns the scenario for the reference run: the same load on a single node, without faults.
func (s *Scenario) referenceScenario() Scenario {
	ref := Scenario{Graph: s.Graph, Roles: s.Roles, Rate: s.Rate, Length: s.Length, Disks: true, Real: s.Real}
	ref.placement = []nodeSpec{{name: nodeName(sharedNodePrefix, 1), roles: s.Graph.Roles()}}
	return ref
}
