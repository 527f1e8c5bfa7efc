package rerun

// The queries in this file help a run decide whether it can finish the work that an interrupted run left in its data
// directory. It cannot if an edit has changed the record IDs, if a tap that starts over would make a role store the
// same lines twice, or if a cluster has dropped its state.

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"weir/internal/base/stablejson"
	"weir/internal/plan"
)

// RolesThatStore returns the sinks, and the roles with state or side effects.
func RolesThatStore(p *plan.Plan) []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool {
		return p.Kind(name) != plan.KindSink && !p.Kind(name).HasState() && !p.File().Roles[name].NonIdempotent()
	})
}

// LegacyHashes returns the hashes that releases before 0.5.0 stored in place of a Fingerprint, so their computation must
// not change.
//
//   - idHash covers everything that record IDs are derived from.
//   - totalsHash covers the aggregates that emit at the end of their input. It is "" if there are none.
//   - upstreamHashes has, for each of RolesThatStore, a hash of everything that produces its records.
func LegacyHashes(p *plan.Plan) (idHash, totalsHash string, upstreamHashes map[string]string) {
	idInputs, totals := []any{p.File().Pipeline.Graph.String()}, []any{}
	upstreamHashes = make(map[string]string)
	for _, graphRole := range p.File().Pipeline.Roles {
		name, r := graphRole.Name, p.File().Roles[graphRole.Name]
		idInputs = append(idInputs, name, graphRole.Send)
		if r.Step != nil {
			idInputs = append(idInputs, r.Step, r.Records)
		}
		if p.Kind(name) == plan.KindTotal && r.Every == 0 { // a total that emits only at the end of its input
			totals = append(totals, name, r.Step)
		}
	}
	for _, name := range RolesThatStore(p) {
		upstreamHashes[name] = upstreamHash(p, name)
	}
	if len(totals) > 0 {
		totalsHash = hashJSON(totals)
	}
	return hashJSON(idInputs), totalsHash, upstreamHashes
}

// upstreamHash returns a hash of the edges, steps and commands that produce the records of the role dest.
func upstreamHash(p *plan.Plan, dest string) string {
	var values []any
	upstream := p.Upstream(dest)
	for _, name := range slices.Sorted(maps.Keys(upstream)) {
		r := p.File().Roles[name]
		values = append(values, name, r.Send, r.Step, r.Exec, r.Sh)
		for _, e := range p.File().Pipeline.Graph.Out(name) {
			if e.To == dest || upstream[e.To] {
				values = append(values, e.String())
			}
		}
	}
	return hashJSON(values)
}

func hashJSON(values []any) string {
	text, _ := stablejson.Marshal(values) // cannot fail for role settings
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

// repeatingTaps returns the taps that store no position and may deliver the same lines again, in graph order.
func repeatingTaps(p *plan.Plan) []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool { return !p.MayRepeatInput(name) })
}

// downstreamUntilTotals returns the roles that the lines of a tap reach, sorted. The search includes, but does not go
// beyond, a role that computes one result from its entire input (IsTotaling). Such a role is the total of an aggregate,
// or a program in `mode: whole`.
func downstreamUntilTotals(p *plan.Plan, tap string) []string {
	return slices.Sorted(maps.Keys(p.File().Pipeline.Index().Downstream(p.IsTotaling, tap)))
}

// CountsIncrementally reports whether a role adds each line to its state on arrival, as a windowed aggregate over
// unbounded input does. Such a role may count a line twice if a tap delivers it again.
func CountsIncrementally(p *plan.Plan, name string) bool {
	// KindOperator is a stateful step that emits while input arrives. The dedupe step (DropsRepeats) is excluded, because it
	// drops a line that it has seen before.
	return p.Kind(name) == plan.KindOperator && !p.Traits(name).Step.DropsRepeats
}

// ResumeProblems returns an error for each role that prevents a run on a cluster (--join or --on) from resuming from a
// data directory. These are the roles with state: the cluster's nodes hold that state and discard it when the run ends,
// while the taps would continue from their stored positions.
func ResumeProblems(p *plan.Plan) (problems []plan.Problem) {
	if p.RunMode().Place != plan.RemoteCluster || !p.RunMode().DataDir {
		return nil
	}
	for _, name := range p.DeclaredRoles() {
		if !p.Kind(p.StateOwner(name)).HasState() {
			continue
		}
		text := fmt.Sprintf("role %s has state, which a cluster drops at the end of a run with --join or --on, so --data-dir cannot resume it: "+
			"move it to a second pipeline that reads the results, or use weir apply --ship", name)
		problems = append(problems, plan.Problem{Pos: p.File().Position(name), Severity: plan.SeverityError, Role: name, Text: text})
	}
	return problems
}
