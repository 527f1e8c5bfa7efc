package spec

import (
	"cmp"
	"slices"

	"weir/topology"
)

// requestsDefault is how many requests a node of an http role makes at once, unless the file says otherwise (stream.CapacityDefault).
const requestsDefault = 50

// OnOneNode changes a file so that one node with so many CPUs can serve it all. A program or an endpoint may spend its time waiting, so
// its role gets the processes and the capacity of all its nodes together. The exception is a program that stays and has keys: it may
// rely on getting all records of a key. The program of a whole role runs once, over all keys.
func (f *File) OnOneNode(cpus int) {
	for name, r := range f.Roles {
		keyed := slices.ContainsFunc(f.Pipeline.Keys, func(k topology.EdgeKey) bool { return k.To == name })
		switch {
		case r.Nodes < 2, r.Mode == topology.KindWhole:
		case r.HTTP != nil:
			r.Capacity = min(r.Nodes*r.Requests(), capacityMax)
		case r.program() && (r.Mode == topology.KindEach || !keyed):
			r.Procs = min(r.Nodes*cmp.Or(r.Procs, cpus), procsMax)
			r.Capacity = min(r.Nodes*r.Capacity, capacityMax)
		}
		r.Nodes, r.Needs = 1, nil
		r.Local = true
		f.Roles[name] = r
	}
	// One node has all groups of an aggregate, so its partial sums need not be parted by key.
	f.Pipeline.Keys = slices.DeleteFunc(f.Pipeline.Keys, func(k topology.EdgeKey) bool { return f.Roles[k.To].IsTotal() })
	for i := range f.Pipeline.Roles {
		r := &f.Pipeline.Roles[i]
		r.Nodes, r.Needs = min(r.Nodes, 1), nil
	}
}
