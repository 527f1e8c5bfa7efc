package spec

import (
	"fmt"

	"weir/topology"
)

// lintSpeculate returns why no other node could repeat the work of a role that has speculate.
func (f *flow) lintSpeculate(name string) []string {
	r := f.Roles[name]
	refuse := func(why string) []string { return []string{"has speculate, but " + why + ": leave speculate out"} }
	switch {
	case !r.Speculate:
		return nil
	case r.Mode == topology.KindWhole:
		return refuse("with mode: whole only one node has its input")
	case r.gathers() != "":
		return refuse("a merge or an order binds each record to one node")
	case r.Rate > 0:
		return refuse("repeated work would exceed its rate")
	}
	for _, e := range f.index.In(name) {
		if _, keyed := f.index.Key(e); keyed {
			return refuse(fmt.Sprintf("the key of %s binds each record to one node", e))
		}
		if f.index.LossyOf(e) != "" {
			return refuse(fmt.Sprintf("nothing waits for the records of the lossy edge %s", e))
		}
	}
	return nil
}
