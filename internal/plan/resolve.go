package plan

import (
	"errors"
	"slices"

	"weir/internal/pipefile"
	"weir/topology"
)

// Resolve completes a parsed pipeline file in place. It makes the decisions that must be identical on all nodes and in
// all run modes, because the cluster's Raft log stores them and record IDs depend on them:
//
//  1. Roles get the keys that their neighbors imply (defaults.go). Windowed aggregates over unbounded input, called live
//     windows, become stateful steps.
//  2. Every other aggregate is split into two roles, one for partial sums and one for the total.
//  3. Each role gets its defaults, including its framing: one record per line, blocks of lines, or slices of tables. A role
//     that cannot take slices gets a converter before it.
//  4. Each stateful step is told whether its input is unbounded, and how event time advances in its upstream roles.
//  5. Pipeline.Roles is filled in, and the pipeline is validated.
//
// A non-nil error is of type topology.Problems.
func Resolve(f *pipefile.File) error {
	applyDefaults(f)
	for _, name := range buildPlan(f, RunMode{}).findLiveWindows() {
		f.MakeStateful(name)
	}
	if problems := splitAggregates(f); len(problems) > 0 {
		return problems
	}
	if problems := resolveTables(f); len(problems) > 0 {
		return problems
	}
	f.FillDefaults()
	f.Pipeline.Roles = nil
	p := buildPlan(f, RunMode{})
	p.setDefaultFramings()
	// Pipeline.Keys has the routing key of each keyed edge.
	for i, k := range f.Pipeline.Keys {
		// If each record is an entire file, the edge computes one key for the whole record, instead of one for each line.
		f.Pipeline.Keys[i].Key.Whole = p.role(k.From).Records == Files || p.role(k.From).OutputFiles || p.getsOnlyWholeFiles(k.From)
	}
	textFeeds := p.downstreamOfTextColumns()
	for _, name := range p.names {
		r := p.role(name)
		r.Expires = p.keysExpire(name) // whether a dedupe may forget the values that it has seen while input still arrives
		if r.kind == KindOperator {    // a stateful step
			r.Feeds = p.upstreamFeeds(name) // for each upstream role that feeds the step, how its event time advances
		}
		r.GetsTextColumns = r.Step != nil && textFeeds[name]
		if r.Step != nil && r.Step.Lookup != nil { // The node of a lookup may not know whether the standard output is a script.
			r.MarksTypes = !r.Step.Lookup.CSV && r.Step.Lookup.SQLite == nil && (p.WantsTypesAfter(name) || p.LeadsToStdout(name))
		} else if p.ConvertsSlices(name) {
			r.MarksTypes = p.WantsTypesAfter(name)
		}
		if r.tapTraits.Schedule.Cron != "" {
			f.Pipeline.Schedule = r.tapTraits.Schedule
		}
		f.Roles[name] = r.Role
		f.Pipeline.Roles = append(f.Pipeline.Roles, r.toTopologyRole(name))
	}
	return p.validate()
}

// toTopologyRole returns the role in the form that the Raft log stores.
func (r *roleInfo) toTopologyRole(name string) topology.Role {
	role := topology.Role{
		// Records is the framing, and AnyRecords says that both lines and blocks would work.
		Name: name, Kind: r.Kind(), Records: r.Records, FlexibleFraming: r.AnyRecords,
		// Needs has the tags that a node must have.
		Send: r.Send, Needs: r.Needs, Assembly: r.assemblyMode(),
		// Shared and Takeover control whether, and after how long, another node may read a tap's partition. Put marks a tap
		// that no node serves, because "weir put" supplies its records.
		Shared: r.Shared, Takeover: r.Takeover, Put: r.tapTraits.Unserved,
		// The log needs Origin and CSV only for such a tap. Origin adds headers that say where in the input a record came from.
		Jobs: r.tapTraits.Jobs, Origin: r.Origin && r.tapTraits.Unserved, CSV: r.tapTraits.Unserved && r.Tap.CSV,
	}
	switch r.kind { // Nodes is the number of nodes over which the role's keys are partitioned.
	case KindOperator:
		role.Nodes = 1 // Additional nodes hold the replica, or stand by.
	case KindWhole, KindTotal: // a whole-input role, or the role that computes an aggregate's total
		role.Nodes = r.Nodes
	}
	return role
}

// validate returns all problems of the pipeline as topology.Problems, without duplicates, or nil if there are none.
func (p *Plan) validate() error {
	graphProblems, _ := errors.AsType[topology.Problems](p.file.Pipeline.Validate())
	var problems topology.Problems
	for _, problem := range slices.Concat(graphProblems, p.checkPorts(), p.checkTables()) {
		// Report the problem under the role names that the user wrote, and not those that splitting an aggregate has generated.
		problem = topology.Problem{Role: p.file.DeclaredName(problem.Role), Text: p.withDeclaredNames(problem.Text) + p.wholeModeHint(problem.Role)}
		if !slices.Contains(problems, problem) {
			problems = append(problems, problem)
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return problems
}
