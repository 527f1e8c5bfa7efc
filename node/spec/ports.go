package spec

// The ports of built-in steps. The log knows a step as a role in Go, which may have any port, so only the file can be checked. Pure.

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
func (f *flow) checkPorts() (ps topology.Problems) {
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		r, edges := f.Roles[name], f.index.Out(name)
		if i := slices.IndexFunc(edges, func(e topology.Edge) bool { return e.Port != "" }); i >= 0 && r.program() && r.Mode == topology.KindWhole && r.Order {
			ps = append(ps, topology.Problem{Role: name, Text: "role " + name + " has no port " + edges[i].Port + ": it has none"})
		}
		if r.Step == nil || r.IsTotal() || len(edges)+len(f.index.In(name)) == 0 {
			continue
		}
		if text := cmp.Or(misfit(r.Step, name, edges), f.losesJobs(name)); text != "" {
			ps = append(ps, topology.Problem{Role: name, Text: "role " + name + " " + text})
		}
	}
	return ps
}

// losesJobs says so if a role is an aggregate before the results of jobs. Its rows belong to no job.
func (f *flow) losesJobs(role string) string {
	r := f.Roles[role]
	if !r.aggregates() && !r.Dedupes() {
		return ""
	}
	for after := range f.index.Downstream(nil, role) {
		if f.Roles[after].sink().Results && r.Dedupes() {
			return "has dedupe, whose lines belong to no job, and leads to sink: result: use unique_by in a jq filter within the job's document"
		} else if f.Roles[after].sink().Results {
			return "is an aggregate, whose rows belong to no job, and leads to sink: result: use a jq filter within the job's document"
		}
	}
	return ""
}

// misfit returns the first thing that is wrong with the edges that start at a step; "" = nothing is.
func misfit(s *Step, role string, edges []topology.Edge) string {
	var ports []string
	for _, route := range s.Routes {
		ports = append(ports, route.Port)
	}
	used := make(map[string]bool)
	for _, e := range edges {
		switch used[e.Port] = true; {
		case e.Port == "" || e.Port == topology.PortDead || slices.Contains(ports, e.Port):
		case slices.Contains(step.KindOf(s).Ports, e.Port):
		case step.KindOf(s).UserCode: // a handler may emit at any port, and need not use the plain one
			used[""] = true
		case len(ports) == 0:
			return fmt.Sprintf("has no port %s: it has %s", e.Port, strings.Join(slices.Concat(step.KindOf(s).Ports, []string{topology.PortDead}), " and "))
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
	case used[""] || slices.ContainsFunc(s.Routes, func(r Route) bool { return strings.TrimSpace(r.Filter) == "true" }):
		return ""
	case len(ports) == 0:
		return "has no output and is no sink"
	}
	return fmt.Sprintf("has no edge for the lines that no route matches: add %s -> ROLE to the graph, with sink: discard to drop them", role)
}
