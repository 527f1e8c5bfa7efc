package cli

import (
	"cmp"
	"slices"
)

// emitWindows tells the nodes of the roles with every to end, upstream ones first: each emits its open window while the nodes downstream
// still run. It reports whether such a node is left.
func (f *fleet) emitWindows() bool {
	left := slices.DeleteFunc(slices.Clone(f.children), func(c *child) bool {
		return c.gone || f.spec.Roles[cmp.Or(f.spec.Total(c.Role), c.Role)].Every == 0
	})
	for _, c := range left {
		if !slices.Contains(f.emitting, c) && !slices.ContainsFunc(left, func(o *child) bool { return f.leadsTo(o.Role, c.Role) }) {
			f.emitting, f.exact = append(f.emitting, c), false // the node that counted has ended
			c.terminate()
		}
	}
	return len(left) > 0
}

// leadsTo reports whether records can get from one role to another.
func (f *fleet) leadsTo(from, to string) bool {
	behind := []string{from}
	for i := 0; i < len(behind); i++ {
		for _, e := range f.spec.Pipeline.Graph.Out(behind[i]) {
			if !slices.Contains(behind, e.To) {
				behind = append(behind, e.To)
			}
		}
	}
	return slices.Contains(behind[1:], to)
}
