package sim

import (
	"slices"

	"weir/node/spec"
	"weir/sim/load"
	"weir/topology"
)

// This file is pure.

// ShapeOf returns the cluster of a pipeline file: its graph, with simulated workers in place of its programs. Its taps
// read numbered records. If an edge has a key, all have one. A merge takes what there is, since dead letters need disks. Each
// route of a step gets all records, and the total of an aggregate has nodes of its own.
func ShapeOf(f *spec.File) Shape {
	var s Shape
	for _, e := range f.Pipeline.Graph.Edges {
		drops := f.Pipeline.LossyOf(e)
		if f.Roles[e.From].Step != nil && e.Port != topology.PortDead {
			e.Port = ""
		}
		if slices.Contains(s.Graph.Edges, e) {
			continue
		}
		if s.Graph.Edges = append(s.Graph.Edges, e); drops != "" {
			s.Lossy = append(s.Lossy, topology.EdgeLossy{Edge: e, Drops: drops})
		}
	}
	if len(f.Pipeline.Keys) > 0 {
		s.Keys = keysDefault
	}
	for _, name := range f.Pipeline.Graph.Roles() {
		of := f.Roles[name]
		kind := of.Kind()
		if !slices.Contains([]topology.Kind{topology.KindTap, topology.KindSink, topology.KindWhole}, kind) {
			kind = topology.KindGo
		}
		role, _ := f.Pipeline.Role(name)
		s.Roles = append(s.Roles, load.Role{
			Name: name, Kind: kind, Nodes: of.Nodes, Capacity: of.Capacity, Send: of.Send, Takes: takesOf(kind), Every: of.Every,
			Gather: role.Gather, Any: role.Gather == topology.GatherParts, // its workers give something for each record
		})
	}
	return s
}
