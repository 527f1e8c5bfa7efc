package plan

// The queries in this file help a run decide whether it can finish the work that an interrupted run left in its data
// directory. It cannot if an edit has changed the record IDs, or if a tap that starts over would make a role store the
// same lines twice. The last query, AllPathsPassThrough, helps to classify the outcome of a run.
//
// weir splits each aggregate into two roles. The first computes partial sums. The second, its "total" (KindTotal), stores
// them and adds them up at the end of the input, or at the end of each period if the key `every` sets one.

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"weir/internal/base/stablejson"
)

// ResumeHashes returns the hashes that a data directory stores to detect edits between an interrupted run and its
// resumption. Release 0.4.0 stored them too, so their computation must not change.
//
//   - idHash covers everything that record IDs are derived from.
//   - totalsHash covers the aggregates that emit at the end of their input. It is "" if there are none.
//   - upstreamHashes has, for each sink and each role with state, a hash of everything that produces its records.
func (p *Plan) ResumeHashes() (idHash, totalsHash string, upstreamHashes map[string]string) {
	idInputs, totals := []any{p.file.Pipeline.Graph.String()}, []any{}
	upstreamHashes = make(map[string]string)
	for _, graphRole := range p.file.Pipeline.Roles {
		name, r := graphRole.Name, p.role(graphRole.Name)
		idInputs = append(idInputs, name, graphRole.Send) // Send says whether an output is copied to all edges or goes to only one.
		if r.Step != nil {
			idInputs = append(idInputs, r.Step, r.Records) // Records is the framing of the step's output.
		}
		if r.kind == KindTotal && r.Every == 0 { // a total that emits only at the end of its input
			totals = append(totals, name, r.Step)
		}
		if r.kind == KindSink || r.kind.HasState() {
			upstreamHashes[name] = p.upstreamHash(name)
		}
	}
	if len(totals) > 0 {
		totalsHash = hashJSON(totals)
	}
	return hashJSON(idInputs), totalsHash, upstreamHashes
}

// upstreamHash returns a hash of the edges, steps and commands that produce the records of the role dest.
func (p *Plan) upstreamHash(dest string) string {
	var values []any
	upstream := p.Upstream(dest)
	for _, name := range slices.Sorted(maps.Keys(upstream)) {
		r := p.role(name)
		values = append(values, name, r.Send, r.Step, r.Exec, r.Sh)
		for _, e := range p.file.Pipeline.Graph.Out(name) {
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

// RepeatingTaps returns the taps that store no position and may deliver the same lines again, in graph order.
func (p *Plan) RepeatingTaps() []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool { return !p.MayRepeatInput(name) })
}

// DownstreamUntilTotals returns the roles that the lines of a tap reach, sorted. The search includes, but does not go
// beyond, a role that computes one result from its entire input (IsTotaling). Such a role is the total of an aggregate,
// or a program in `mode: whole`.
func (p *Plan) DownstreamUntilTotals(tap string) []string {
	return slices.Sorted(maps.Keys(p.index.Downstream(p.IsTotaling, tap)))
}

// CountsIncrementally reports whether a role adds each line to its state on arrival, as a windowed aggregate over
// unbounded input does. Such a role may count a line twice if a tap delivers it again.
func (p *Plan) CountsIncrementally(name string) bool {
	// KindOperator is a stateful step that emits while input arrives. The dedupe step (DropsRepeats) is excluded, because it
	// drops a line that it has seen before.
	return p.Kind(name) == KindOperator && !p.role(name).stepTraits.DropsRepeats
}

// AllPathsPassThrough reports whether every path from a tap to a sink contains one of the roles. Given the roles that are
// failing, it thus tells whether no line can get around them. It is false if roles is empty.
func (p *Plan) AllPathsPassThrough(roles []string) bool {
	isListed := func(name string) bool { return slices.Contains(roles, name) }
	taps := slices.DeleteFunc(p.Roles(), func(name string) bool { return p.Kind(name) != KindTap })
	for name := range p.index.Downstream(isListed, taps...) {
		if p.Kind(name) == KindSink && !isListed(name) {
			return false
		}
	}
	return len(roles) > 0
}
