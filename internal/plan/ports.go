package plan

// The ports of built-in steps. The log knows a step as a role in Go, which may have any port, so only the file can be checked.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/step"
	"weir/topology"
)

// checkPorts checks that each line that leaves a step has an edge, and that each edge can get lines.
func (p *Plan) checkPorts() (ps topology.Problems) {
	for _, name := range p.names {
		r, edges := p.of(name), p.index.Out(name)
		if i := slices.IndexFunc(edges, func(e topology.Edge) bool { return e.Port != "" }); i >= 0 && r.program() && r.Mode == topology.KindWhole && r.Order {
			ps = append(ps, topology.Problem{Role: name, Text: "role " + name + " has no port " + edges[i].Port + ": it has none"})
		}
		if r.Step == nil || r.kind == KindTotal || len(edges)+len(p.index.In(name)) == 0 {
			continue
		}
		if text := cmp.Or(misfit(r.step, name, edges), p.losesJobs(name)); text != "" {
			ps = append(ps, topology.Problem{Role: name, Text: "role " + name + " " + text})
		}
	}
	return ps
}

// losesJobs says so if a step with state leads to the results of jobs. Its output belongs to no job.
func (p *Plan) losesJobs(name string) string {
	s := p.of(name).step
	results := func(role string) bool { return p.of(role).sink.Results }
	switch {
	case !s.Sums && !s.Stateful, !slices.ContainsFunc(slices.Collect(maps.Keys(p.Downstream(name))), results):
		return ""
	case s.Sums:
		return "is an aggregate, whose rows belong to no job, and leads to sink: result: use a jq filter within the job's document"
	case s.DropsRepeats:
		return "has dedupe, whose lines belong to no job, and leads to sink: result: use unique_by in a jq filter within the job's document"
	}
	return "has " + s.Name + ", whose lines belong to no job, and leads to sink: result: use a jq filter within the job's document"
}

// CheckLineFuncPorts refuses the edges of a Go function over lines that start at a port which it cannot have.
func (p *Plan) CheckLineFuncPorts(name string) error {
	for _, e := range p.index.Out(name) {
		if e.Port != "" && e.Port != topology.PortDead {
			return fmt.Errorf("a function over lines has no port %s: it has dead", e.Port)
		}
	}
	return nil
}

// GoRoles returns the names of the roles with the key go.
func (p *Plan) GoRoles() []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool { return p.of(name).step.Func == "" })
}

// misfit returns the first thing that is wrong with the edges that start at a step; "" = nothing is.
func misfit(s step.Traits, role string, edges []topology.Edge) string {
	ports := s.Routes
	used := make(map[string]bool)
	for _, e := range edges {
		used[e.Port] = true
		switch {
		case e.Port == "" || e.Port == topology.PortDead || slices.Contains(ports, e.Port):
		case slices.Contains(s.Ports, e.Port):
		case s.Func != "": // a handler may emit at any port, and need not use the plain one
			used[""] = true
		case len(ports) == 0:
			return fmt.Sprintf("has no port %s: it has %s", e.Port, strings.Join(slices.Concat(s.Ports, []string{topology.PortDead}), " and "))
		default:
			return fmt.Sprintf("has no route named %s, so the edge %s would get nothing: it has %s", e.Port, e, strings.Join(ports, ", "))
		}
	}
	for _, port := range ports {
		if !used[port] {
			return fmt.Sprintf("routes lines to the port %s, which has no edge: add %s.%[1]s -> ROLE to the graph", port, role)
		}
	}
	switch {
	case used[""] || s.RoutesAll:
		return ""
	case len(ports) == 0:
		return "has no output and is no sink"
	}
	return fmt.Sprintf("has no edge for the lines that no route matches: add %s -> ROLE to the graph, with sink: discard to drop them", role)
}
