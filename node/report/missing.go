package report

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/field"
	"weir/node/api"
	"weir/topology"
)

// missing lists the keys, columns and fields of aggregates that most lines lacked, over all nodes.
func (v Survey) missing(p topology.Pipeline) (most []api.Missing) {
	var sums []field.Count
	for _, id := range slices.Sorted(maps.Keys(v.Last)) {
		for _, r := range v.Last[id].Roles {
			if r.Pipeline == p.Name {
				sums = field.Sum(sums, r.counts(p))
			}
		}
	}
	for _, c := range sums {
		if c.Most() {
			most = append(most, api.Missing{What: c.What, Lines: c.Lines, Missing: c.Missing, Near: c.Near})
		}
	}
	slices.SortFunc(most, func(a, b api.Missing) int { return strings.Compare(a.What, b.What) })
	return most
}

// counts returns the counts of the role's fields and of its edges' keys, under names that are unique in the pipeline.
func (r Role) counts(p topology.Pipeline) (counts []field.Count) {
	for _, c := range r.Fields {
		c.What += " of role " + r.Role
		counts = append(counts, c)
	}
	for _, e := range r.Edges {
		for _, k := range p.Keys {
			if e.From == k.Source() && e.To == k.To {
				e.Keys.What = fmt.Sprintf("the key %s of %s", k.Key, k.Edge)
				counts = append(counts, e.Keys)
			}
		}
	}
	return counts
}
