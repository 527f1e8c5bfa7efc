package sim

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"weir/internal/plan"
	"weir/internal/simmodel"
	"weir/sim/load"
	"weir/topology"
)

// This file adapts scenarios to runs with real roles, in which the nodes execute the steps of a user's pipeline file on
// sample input. By default, a scenario's roles are synthetic: stand-ins that pass on generated records.
//
// A scenario is a text with one statement per line, such as "rate 100" or "role work nodes 2". A statement that starts
// with a time ("at", "every", "from" or "until", and a value) continues with an action, whose first word is its verb.
// All functions are pure.

var (
	// realRoleOptions are the role options that a scenario may set for a real role; "takes" is its service time. The
	// pipeline file sets the rest.
	realRoleOptions = []string{"nodes", "capacity", "takes"}
	// syntheticKeywords are the first words of the statements and actions that work only with synthetic roles.
	syntheticKeywords = []string{"size", "keys", "lossy", keywordSchedule, verbOmit, verbRerun, verbReplay, verbReplace}
)

// RealShape returns the Shape for simulating a pipeline with its real roles. A Shape is a graph and roles that override
// a scenario's own. The graph is the one written in the pipeline file, so an aggregate counts as a single role.
func RealShape(p *simmodel.Pipeline) Shape {
	// About is a description for the report. Keys, the number of distinct synthetic keys, is set only because scenario
	// validation demands it if a whole-input role has several nodes. Lint has checked the real keys.
	s := Shape{Real: p, About: p.Describe(), Keys: defaultKeys}
	filePlan := simmodel.PlanOf(p.File)
	s.Graph, _ = filePlan.DeclaredGraph()
	for _, name := range s.Graph.Roles() {
		roleSpec := p.File.Roles[name]
		// Takes is the service time of a batch.
		r := load.Role{Name: name, Kind: topology.KindGo, Nodes: roleSpec.Nodes, Takes: simmodel.DefaultHandlerTime}
		switch {
		case roleSpec.Tap != nil:
			r.Kind = topology.KindTap
		case roleSpec.Sink != nil:
			r.Kind = topology.KindSink
			r.Takes = simmodel.DefaultSinkTime
		case p.HasState(name):
			r.Kind = topology.KindWhole
			// Copied means that the state is replicated if there is a second node. An operator is a stateful step such as dedupe.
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

// adaptToRealRoles removes everything that needs synthetic roles from a scenario text, which must already use the
// pipeline's role names. It also limits the rate to what the pipeline can handle, and gives the nodes disks.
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
