package plan

// This file validates the edges that start at the ports (named outputs) of built-in steps. The graph in the Raft log
// does not say which ports a step has, so only the pipeline file has enough information for these checks.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/step"
	"weir/topology"
)

// checkPorts verifies that every line that leaves a step has an edge to follow, and that every edge can receive lines.
// It also verifies that only the records of jobs reach a sink for job results.
func (p *Plan) checkPorts() (problems topology.Problems) {
	for _, name := range p.names {
		r, edges := p.role(name), p.index.Out(name)
		// A whole-input program has no named ports. Package topology checks that, except where the input is ordered, because
		// in the Raft log such a role looks like a stateful step, which may have ports.
		if i := slices.IndexFunc(edges, func(e topology.Edge) bool { return e.Port != "" }); i >= 0 &&
			r.runsProgram() && r.Mode == topology.KindWhole && r.Order {
			problems = append(problems, topology.Problem{Role: name, Text: "role " + name + " has no port " + edges[i].Port + ": it has none"})
		}
		if text := p.jobResultProblem(name); text != "" {
			problems = append(problems, topology.Problem{Role: name, Text: "role " + name + " " + text})
		}
		// Skip roles that are not steps or have no edges. Also skip KindTotal, the role that weir generates to combine the
		// partial results of an aggregate.
		if r.Step == nil || r.kind == KindTotal || len(edges)+len(p.index.In(name)) == 0 {
			continue
		}
		if text := stepEdgeProblem(r.stepTraits, name, edges); text != "" {
			problems = append(problems, topology.Problem{Role: name, Text: "role " + name + " " + text})
		}
	}
	return problems
}

// jobResultProblem returns a message if a role's output belongs to no job, but leads to a sink for job results, and ""
// otherwise. That concerns each role in which records originate, except for a jobs tap.
func (p *Plan) jobResultProblem(name string) string {
	r := p.role(name)
	traits := r.stepTraits
	// The trait Sums is set for an aggregate, which is reported in place of its generated total.
	emitsWithoutJob := (traits.Sums || p.isRecordSource(name)) && r.kind != KindTotal && r.tapTraits.Jobs == nil
	isResultSink := func(role string) bool { return p.role(role).sinkTraits.Results }
	switch {
	case !emitsWithoutJob, !slices.ContainsFunc(slices.Collect(maps.Keys(p.Downstream(name))), isResultSink):
		return ""
	case r.kind == KindTap:
		return "is a tap whose records belong to no job, and leads to sink: result: use tap: jobs, or another sink"
	case r.Step == nil:
		return "has mode: whole, whose lines belong to no job, and leads to sink: result: use another mode"
	case traits.Sums:
		return "is an aggregate, whose rows belong to no job, and leads to sink: result: use a jq filter within the job's document"
	case traits.DropsRepeats: // a dedupe step
		return "has dedupe, whose lines belong to no job, and leads to sink: result: use unique_by in a jq filter within the job's document"
	}
	return "has " + traits.Name + ", whose lines belong to no job, and leads to sink: result: use a jq filter within the job's document"
}

// CheckLineFuncPorts checks a role whose handler is a Go function that is called once for each line. The only named
// port of such a role is "dead", so an edge from any other named port is an error.
func (p *Plan) CheckLineFuncPorts(name string) error {
	for _, e := range p.index.Out(name) {
		if e.Port != "" && e.Port != topology.PortDead {
			return fmt.Errorf("a function over lines has no port %s: it has dead", e.Port)
		}
	}
	return nil
}

// GoRoles returns the roles that run a Go function of the user's, which the pipeline file names with the key "go".
func (p *Plan) GoRoles() []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool { return p.role(name).stepTraits.Func == "" })
}

// stepEdgeProblem describes the first problem with the outgoing edges of a step, or returns "" if there is none.
func stepEdgeProblem(traits step.Traits, role string, edges []topology.Edge) string {
	// A route is a port that the user defines, with a condition that selects its lines. Each route needs an edge. In
	// contrast, traits.Ports lists the ports that are built into the step, whose edges are optional.
	routes := traits.Routes
	used := make(map[string]bool)
	for _, e := range edges {
		used[e.Port] = true
		switch {
		case e.Port == "" || e.Port == topology.PortDead || slices.Contains(routes, e.Port):
		case slices.Contains(traits.Ports, e.Port):
		case traits.Func != "": // A Go handler may emit at any port, and need not use the default one.
			used[""] = true
		case len(routes) == 0:
			return fmt.Sprintf("has no port %s: it has %s", e.Port, strings.Join(slices.Concat(traits.Ports, []string{topology.PortDead}), " and "))
		default:
			return fmt.Sprintf("has no route named %s, so the edge %s would get nothing: it has %s", e.Port, e, strings.Join(routes, ", "))
		}
	}
	for _, port := range routes {
		if !used[port] {
			return fmt.Sprintf("routes lines to the port %s, which has no edge: add %s.%[1]s -> ROLE to the graph", port, role)
		}
	}
	switch {
	case used[""] || traits.RoutesAll: // RoutesAll: every line matches a route, so the default port needs no edge.
		return ""
	case len(routes) == 0:
		return "has no output and is not a sink"
	}
	return fmt.Sprintf("has no edge for the lines that no route matches: add %s -> ROLE to the graph, with sink: discard to drop them", role)
}
