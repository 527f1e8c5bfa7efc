package node

// This file says what the graph means for the messages of a broker. It is pure.

import (
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/step"
	"weir/node/spec"
	"weir/topology"
)

// tombstonePorts returns the ports of a role that lead to a sink of messages. Only that can store a tombstone, and none passes a whole role.
func tombstonePorts(f *spec.File, name string) (ports []string) {
	var sinks []string
	for sink, r := range f.Roles {
		if kinds.OfSink(r.Sink).Stores == connector.StoresMessages {
			sinks = append(sinks, sink)
		}
	}
	if len(sinks) == 0 {
		return nil
	}
	x := f.Pipeline.Index()
	leads := func(e topology.Edge) bool {
		to := f.Roles[e.To]
		return e.Port != topology.PortDead && e.Port != topology.PortErr && (to.Mode != topology.KindWhole || to.Dedupes())
	}
	for i, roles := 0, sinks; i < len(roles); i++ {
		for _, e := range x.In(roles[i]) {
			if leads(e) && !slices.Contains(roles, e.From) {
				roles = append(roles, e.From)
			}
			if leads(e) && e.From == name {
				ports = append(ports, e.Port)
			}
		}
	}
	slices.Sort(ports) // The IDs of outputs depend on their order.
	return slices.Compact(ports)
}

// passesTombstones reports whether a role hands tombstones on by its plain edges.
func passesTombstones(f *spec.File, name string) bool {
	return slices.Contains(tombstonePorts(f, name), "")
}

// needsDocuments reports whether a tap must put each JSON document on one line, because what follows goes by lines. A step or a program
// that reads JSON finds the documents of a single message by itself.
func needsDocuments(f *spec.File, name string, blocks bool) bool {
	x := f.Pipeline.Index()
	return blocks && f.ReadsJSON(name) || slices.ContainsFunc(x.Out(name), func(e topology.Edge) bool {
		key, _ := x.Key(e)
		sink := kinds.OfSink(f.Roles[e.To].Sink)
		return key.Kind == topology.KeyJSON || sink.Stores == connector.StoresRows || sink.ReadsJSON
	})
}

// askedOf reports whether a filter downstream of a tap reads input_filename, and whether one reads $meta.
func askedOf(f *spec.File, tap string) (filename, meta bool) {
	for name := range f.Pipeline.Index().Downstream(nil, tap) {
		uses := step.Uses(f.Roles[name].Step)
		filename = filename || uses.Filename
		meta = meta || uses.Meta
	}
	return filename, meta
}
