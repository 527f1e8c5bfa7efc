package plan

import (
	"errors"
	"slices"

	"weir/internal/pipefile"
	"weir/topology"
)

// Resolve fills in the defaults of each role, and Pipeline.Roles, and validates the pipeline. It makes two roles of each aggregate.
// Its error is topology.Problems.
func Resolve(f *pipefile.File) error {
	for _, name := range analyse(f, RunMode{}).liveWindows() {
		f.MakeStateful(name)
	}
	if ps := splitAggregates(f); len(ps) > 0 {
		return ps
	}
	f.FillDefaults()
	f.Pipeline.Roles = nil
	p := analyse(f, RunMode{})
	p.setRecords()
	for i, k := range f.Pipeline.Keys {
		f.Pipeline.Keys[i].Key.Whole = p.of(k.From).Records == Files || p.onlyFiles(k.From)
	}
	for _, name := range p.names {
		r := p.of(name)
		r.Expires = p.expires(name)
		if r.kind == KindOperator {
			r.Feeds = p.feeds(name)
		}
		if r.tap.Schedule.Cron != "" {
			f.Pipeline.Schedule = r.tap.Schedule
		}
		f.Roles[name] = r.Role
		f.Pipeline.Roles = append(f.Pipeline.Roles, r.logged(name))
	}
	return p.validate()
}

// logged returns the role as the cluster's log has it.
func (r *role) logged(name string) topology.Role {
	logged := topology.Role{
		Name: name, Kind: r.Kind(), Records: r.Records, AnyRecords: r.AnyRecords,
		Send: r.Send, Needs: r.Needs, Gather: r.gathers(),
		Shared: r.Shared, Takeover: r.Takeover, Put: r.tap.Unserved,
		Jobs: r.tap.Jobs, Origin: r.Origin && r.tap.Unserved, CSV: r.tap.Unserved && r.Tap.CSV,
	}
	switch r.kind { // Nodes says how many of them divide the keys.
	case KindOperator:
		logged.Nodes = 1 // Further nodes hold its copy, or stand by.
	case KindWhole, KindTotal:
		logged.Nodes = r.Nodes
	}
	return logged
}

// validate returns nil or all topology.Problems of the pipeline, each once.
func (p *Plan) validate() error {
	invalid, _ := errors.AsType[topology.Problems](p.file.Pipeline.Validate())
	var all topology.Problems
	for _, problem := range slices.Concat(invalid, p.checkPorts()) {
		problem = topology.Problem{Role: p.file.DeclaredName(problem.Role), Text: p.asWritten(problem.Text)}
		if !slices.Contains(all, problem) {
			all = append(all, problem)
		}
	}
	if len(all) == 0 {
		return nil
	}
	return all
}
