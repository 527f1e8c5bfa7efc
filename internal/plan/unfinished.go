package plan

// What decides whether a run can finish what an earlier one has left, and whether it has done any good.

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// ResumeHashes returns a hash of all that the IDs of records follow from, and one of the aggregates that emit at the end of their input, if
// there are any. ways has for each sink and each role with state a hash of all that makes its records. Data directories store these.
func (p *Plan) ResumeHashes() (flow, sums string, ways map[string]string) {
	all, totals := []any{p.file.Pipeline.Graph.String()}, []any{}
	ways = make(map[string]string)
	for _, logged := range p.file.Pipeline.Roles {
		name, r := logged.Name, p.of(logged.Name)
		all = append(all, name, logged.Send)
		if r.Step != nil {
			all = append(all, r.Step, r.Records)
		}
		if r.kind == KindTotal && r.Every == 0 {
			totals = append(totals, name, r.Step)
		}
		if r.kind == KindSink || r.kind.HasState() {
			ways[name] = p.wayTo(name)
		}
	}
	if len(totals) > 0 {
		sums = hashJSON(totals)
	}
	return hashJSON(all), sums, ways
}

// wayTo returns a hash of the edges, steps and commands that make the records of a role.
func (p *Plan) wayTo(end string) string {
	var way []any
	upstream := p.Upstream(end)
	for _, name := range slices.Sorted(maps.Keys(upstream)) {
		r := p.of(name)
		way = append(way, name, r.Send, r.Step, r.Exec, r.Sh)
		for _, e := range p.file.Pipeline.Graph.Out(name) {
			if e.To == end || upstream[e.To] {
				way = append(way, e.String())
			}
		}
	}
	return hashJSON(way)
}

func hashJSON(values []any) string {
	text, _ := json.Marshal(values) // Settings can be encoded.
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

// RepeatingTaps returns the taps that may repeat their lines, in the order of the graph.
func (p *Plan) RepeatingTaps() []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool { return !p.MayRepeatInput(name) })
}

// DownstreamUntilTotals returns the roles that the lines of a tap reach before a role has made one result of them, sorted.
func (p *Plan) DownstreamUntilTotals(tap string) []string {
	return slices.Sorted(maps.Keys(p.index.Downstream(p.IsTotaling, tap)))
}

// CountsIncrementally reports whether a role adds each line to its state as it comes, as a live window does.
func (p *Plan) CountsIncrementally(name string) bool {
	return p.Kind(name) == KindOperator && !p.of(name).step.DropsRepeats
}

// AllPathsPassThrough reports whether each path from a tap to a sink has one of these roles.
func (p *Plan) AllPathsPassThrough(roles []string) bool {
	cuts := func(name string) bool { return slices.Contains(roles, name) }
	taps := slices.DeleteFunc(p.Roles(), func(name string) bool { return p.Kind(name) != KindTap })
	for name := range p.index.Downstream(cuts, taps...) {
		if p.Kind(name) == KindSink && !cuts(name) {
			return false
		}
	}
	return len(roles) > 0
}
