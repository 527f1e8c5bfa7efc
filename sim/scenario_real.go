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

// This file is pure. It fits scenarios to the real roles of a pipeline file.

var (
	// realRoleWords are what a scenario may say about a real role. The pipeline file says the rest.
	realRoleWords = []string{"nodes", "capacity", "takes"}
	// syntheticWords begin the statements and steps that need synthetic records.
	syntheticWords = []string{"size", "keys", "lossy", wordSchedule, verbOmit, verbRerun, verbReplay, verbReplace}
)

// RealShape returns the cluster of a pipeline that runs with its own roles. An aggregate is one role, as in the file.
func RealShape(p *simmodel.Pipeline) Shape {
	s := Shape{Real: p, About: p.Describe(), Keys: keysDefault} // Lint has checked the real keys.
	own := simmodel.PlanOf(p.File)
	s.Graph, _ = own.DeclaredGraph()
	for _, name := range s.Graph.Roles() {
		of := p.File.Roles[name]
		r := load.Role{Name: name, Kind: topology.KindGo, Nodes: of.Nodes, Takes: simmodel.DefaultHandlerTime}
		switch {
		case of.Tap != nil:
			r.Kind = topology.KindTap
		case of.Sink != nil:
			r.Kind = topology.KindSink
			r.Takes = simmodel.DefaultSinkTime
		case p.HasState(name):
			r.Kind = topology.KindWhole
			if p.Copied(name) && (own.Kind(name) == plan.KindOperator || of.Copies > 1) {
				r.Nodes = max(r.Nodes, 2) // The second one has the copy.
			}
		}
		s.Roles = append(s.Roles, r)
	}
	return s
}

// syntheticWord returns a word of a statement that does not go with real roles; "" = there is none.
func syntheticWord(words []string) string {
	if words[0] == "role" {
		for i := 2; i < len(words); i += 2 {
			if slices.Contains(roleWords, words[i]) && !slices.Contains(realRoleWords, words[i]) {
				return words[i]
			}
		}
	}
	for len(words) > 2 && slices.Contains([]string{"at", "every", "from", "until"}, words[0]) {
		words = words[2:]
	}
	if slices.Contains(syntheticWords, words[0]) {
		return words[0]
	}
	return ""
}

// fitReal takes from a fitted text what is about synthetic work, and gives the nodes disks.
func fitReal(text string, p *simmodel.Pipeline) string {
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
			rate, _ := strconv.Atoi(words[1]) // ParseScenario refuses 0.
			fmt.Fprintf(&b, "rate %d\n", min(rate, p.Rate()))
		case words[0] != "disks" && syntheticWord(words) == "":
			b.WriteString(line)
		}
	}
	return b.String() + "disks\n"
}

// undisturbed returns a scenario with the same load, no steps, and one node.
func (s *Scenario) undisturbed() Scenario {
	calm := Scenario{Graph: s.Graph, Roles: s.Roles, Rate: s.Rate, Length: s.Length, Disks: true, Real: s.Real}
	calm.placed = []placed{{name: nodeName(sharedName, 1), roles: s.Graph.Roles()}}
	return calm
}
