package state

import "weir/topology"

// Leaving is the draining part of a pipeline: the roles and edges that an update has removed, but that may still have
// records in flight. Nodes keep serving them until a log entry, the Settle command, records that they are empty.
//
// A draining tap stops reading, and a draining edge gets no new records from a role that remains in the pipeline.
type Leaving struct {
	Edges []topology.Edge      `json:"edges,omitempty"`
	Keys  []topology.EdgeKey   `json:"keys,omitempty"`  // routing keys of the draining edges
	Lossy []topology.EdgeLossy `json:"lossy,omitempty"` // drop policies of the draining edges
	Roles []topology.Role      `json:"roles,omitempty"` // sorted by name

	Compress []topology.EdgeCompress `json:"compress,omitempty"` // compression codecs of the draining edges

	// Closed lists the draining edges that had already stopped accepting records before the latest update. Normally a
	// draining edge accepts records only if its upstream role is draining too. Without this list, a closed edge would
	// therefore reopen when a later update removes that role.
	Closed []topology.Edge `json:"closed,omitempty"`
	// Trails holds the sequence path settings that the draining edges had. A sequence path is the ordering information that
	// a record carries for a downstream merge or ordered role. An edge's settings say how its records are numbered, and which
	// of those roles wait for them.
	Trails []edgeSequencePath `json:"trails,omitempty"`
}

// edgeSequencePath pairs an edge with its sequence path settings.
type edgeSequencePath struct {
	topology.Edge
	topology.SequencePath
}

// IsZero reports whether nothing is draining.
func (l Leaving) IsZero() bool { return len(l.Edges) == 0 && len(l.Roles) == 0 }

// removedParts returns the roles and edges that are in old but not in next.
func removedParts(old, next topology.Pipeline) (l Leaving) {
	before, after := old.Index(), next.Index() // lookup tables for the edges and their settings
	for _, e := range old.Graph.Edges {
		if after.Has(e) {
			continue
		}
		l.Edges = append(l.Edges, e)
		if key, ok := before.Key(e); ok {
			l.Keys = append(l.Keys, topology.EdgeKey{Edge: e, Key: key})
		}
		if policy := before.LossyOf(e); policy != "" { // the drop policy is "" unless the edge is lossy
			l.Lossy = append(l.Lossy, topology.EdgeLossy{Edge: e, DropPolicy: policy})
		}
		if codec := before.CompressOf(e); codec != "" {
			l.Compress = append(l.Compress, topology.EdgeCompress{Edge: e, Compression: codec})
		}
	}
	for _, r := range old.Roles {
		if _, exists := next.Role(r.Name); !exists {
			l.Roles = append(l.Roles, r)
		}
	}
	return l
}

// removedSequencePaths returns the sequence path settings of the edges that are in old but not in next.
func removedSequencePaths(old Pipeline, next topology.Pipeline) (paths []edgeSequencePath) {
	oldPaths, before, after := old.allSequencePaths(), old.WithDraining().Index(), next.Index()
	for _, role := range old.WithDraining().Graph.Roles() {
		for _, e := range before.Out(role) {
			if path, ok := oldPaths[e]; ok && !after.Has(e) {
				paths = append(paths, edgeSequencePath{e, path})
			}
		}
	}
	return paths
}
