package send

import (
	"context"
	"slices"

	"github.com/zeebo/xxh3"

	"weir/internal/record/docbuffer"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// This file sends the outputs of a role that is upstream of an assembling role (a merge or an ordered role). The
// assembling role must be able to tell when it has received everything that belongs together. Each output therefore
// carries a sequence path, which gives its position among its siblings. Siblings are the outputs of the same input record,
// and that record is their parent. Three rules follow:
//
//   - The outputs of a record are sent together, after its handler has returned. Only then is their number known, and a
//     failed attempt leaves nothing downstream.
//   - An output that goes to several edges is copied to all of them atomically.
//   - An edge group that gets no copy of an output gets a tombstone in its place, which fills the gap in the sequence.
//
// An edge group is a set of edges that lead to the same assembling roles. An edge's field sequencing.ForkPath holds the number
// of its group. Groups are numbered from 1, and group 0 stands for the edges without sequence paths.

// EdgeGroups summarizes the edge groups among an outlet's open edges. It is immutable, so it can be read without
// the lock.
type EdgeGroups struct {
	Count       int
	Ports       []string // ports that have an edge in some group
	SplitsLines bool     // some edge in a group routes each line by its own key, and so may split a block into one record per line
}

func summarizeEdgeGroups(open []*outboundEdge) *EdgeGroups {
	summary := new(EdgeGroups)
	for _, e := range open {
		if e.sequencing.ForkPath > 0 && !slices.Contains(summary.Ports, e.spec.Port) {
			summary.Ports = append(summary.Ports, e.spec.Port)
		}
		summary.SplitsLines = summary.SplitsLines || e.sequencing.ForkPath > 0 && e.keyed != nil && e.keyed.key.OfLines() // OfLines: each line has its own key
		summary.Count = max(summary.Count, e.sequencing.ForkPath)
	}
	return summary
}

// FeedsAssembler reports whether a merge or an ordered role is downstream. o may be nil.
func (o *Outlet) FeedsAssembler() bool { return o != nil && o.edgeGroups.Load().Count > 0 }

// sequencedEdges sends all copies of an output atomically, as soon as all their edges have capacity. A change of the
// graph can therefore never fall between two copies. Lossy edges take no part in that, and get their copies afterward.
// Protected by Outlet.mu; the buffers are valid only until that lock is released.
type sequencedEdges struct {
	outlet  *Outlet
	copies  []edgeCopy   // the copies of the current output
	pathBuf seqpath.Path // backing array for their sequence paths
}

// edgeCopy is the copy of an output for one edge.
type edgeCopy struct {
	edge          *outboundEdge
	seqPath       seqpath.Path
	tombstoneBody []byte            // nil unless the copy is a tombstone
	ackGroup      *seqpath.AckGroup // shared by the outputs that the assembling role will ack together
}

// toRecord builds the record to send for this copy of item.
func (c *edgeCopy) toRecord(item *Output) wire.Record {
	r := c.edge.withForkPath(item.Record) // records in the lineage which edge this copy took
	r.SequencePath = c.seqPath
	if c.tombstoneBody != nil {
		r.Key, r.Header, r.At, r.Body = nil, nil, "", c.tombstoneBody // a tombstone has no key, headers or input location
	}
	return r
}

// emit sends an output and the tombstones that accompany it. It blocks until all their edges have capacity.
func (se *sequencedEdges) emit(ctx context.Context, item *Output) error {
	for {
		// The wait below ends when the node frees memory. Count the releases of memory before trying to send, so that the wait
		// notices one that happens in between.
		releases := se.outlet.cfg.Budget.Memory.ReleaseCount()
		fullEdge, err := se.trySend(item)
		if fullEdge == nil {
			return err
		}
		if err := fullEdge.waitForCapacity(ctx, wire.RecordBytes(&item.Record), releases); err != nil {
			return err
		}
	}
}

// trySend sends all copies of an output without blocking. If some edge has no capacity for its copy, trySend sends
// nothing and returns that edge.
func (se *sequencedEdges) trySend(item *Output) (fullEdge *outboundEdge, err error) {
	copies := se.buildCopies(item)
	if fullEdge := trySendCopies(copies, item); fullEdge != nil {
		return fullEdge, nil
	}
	// Send the output on the port's lossy edges too. If there are none, and no other edge got a copy, that is an error. Skip
	// both steps if the item stands only for tombstones (NoOutput), or if it was already sent on the edges without sequence
	// paths (SentDirect).
	if !item.Position.NoOutput && !item.Position.SentDirect && !se.outlet.lossy.sendItem(item) && len(copies) == 0 {
		return nil, se.outlet.noEdgeError(item.Port)
	}
	return nil, nil
}

// trySendCopies sends either all of the copies, or none. In the latter case it returns an edge that has no capacity.
func trySendCopies(copies []edgeCopy, item *Output) (fullEdge *outboundEdge) {
	for i := range copies {
		c := &copies[i]
		if r := c.toRecord(item); !c.edge.kind.canAccept(wire.RecordBytes(&r), true) { // true: all copies or none
			return c.edge
		}
	}
	// The checks above reserved no memory, so each edge counted on the same free bytes. Together, the copies may therefore
	// exceed the budget.
	for i := range copies {
		c := &copies[i]
		c.edge.kind.sendAccepted(c.toRecord(item), ackParent{tracker: item.Tracker, ackGroup: c.ackGroup})
	}
	return nil
}

// buildCopies returns the copies of an output: first those for each edge group, and then those for the edges without
// sequence paths.
func (se *sequencedEdges) buildCopies(item *Output) []edgeCopy {
	se.copies, se.pathBuf = se.copies[:0], se.pathBuf[:0]
	groups := se.outlet.edgeGroups.Load().Count
	// With several edge groups, the assembling role of one group may ack its siblings while that of another waits for siblings
	// that will never come. The sender then sends that role a "done" tombstone, which tells it to stop waiting. Save the
	// parent's sequence path, from which that tombstone is built.
	//
	// This is unnecessary if the parent is its source record's only descendant, or if the item is itself a done tombstone. A
	// tombstone's kind grows by seqpath.TombstoneForkLevel at each fork that it passes, so the modulo gives the original kind.
	if pos := &item.Position; groups > 1 && !pos.ParentPath.Elements().IsOnlyDescendant() && pos.TombstoneKind%seqpath.TombstoneForkLevel != seqpath.TombstoneDone {
		if pos.Siblings == nil {
			pos.Siblings = seqpath.NewSiblingSet()
		}
		pos.Siblings.ParentPath = append(pos.Siblings.ParentPath[:0], pos.ParentPath...)
	}
	for group := 1; group <= groups; group++ {
		se.addGroupCopies(group, item)
	}
	// Add the copies for the edges without sequence paths. Under `send: split`, an output must take only one edge. It cannot
	// get a second copy here, because under that setting a port's edges are either all in one group or all in group 0.
	if !item.Position.NoOutput && !item.Position.SentDirect {
		se.addEdgeCopies(0, &item.Port, item)
	}
	return se.copies
}

// addGroupCopies adds the copies for one edge group, with their sequence paths. The copies are records if the group has
// an edge at the item's port, and tombstones otherwise.
func (se *sequencedEdges) addGroupCopies(group int, item *Output) {
	firstCopy := len(se.copies)
	if !item.Position.NoOutput {
		se.addEdgeCopies(group, &item.Port, item)
	}
	var tombstoneBody []byte
	if len(se.copies) == firstCopy {
		tombstoneBody = se.tombstoneBodyFor(group, item)
		se.addEdgeCopies(group, nil, item)
	}
	copies := se.copies[firstCopy:]
	if len(copies) == 0 {
		return
	}
	// The copies need sequence paths in two cases: an assembling role waits for all outputs of the parent (ParentAwaited), or
	// the copies start branches that will be merged (sequencing.Fork).
	builder := newPathBuilder(item, copies, tombstoneBody != nil, se.outlet.cfg.Hooks)
	switch {
	case !builder.ParentAwaited && tombstoneBody != nil: // no role is waiting for this tombstone
		se.copies = se.copies[:firstCopy]
	case builder.ParentAwaited || builder.Sequencing.Fork:
		sharedAcks := builder.AckGroupFor(item.Position.Siblings)
		for i := range copies {
			start := len(se.pathBuf)
			se.pathBuf = builder.AppendPath(se.pathBuf, &item.Position, item.Record.Path, i)
			copies[i].seqPath, copies[i].tombstoneBody, copies[i].ackGroup = slices.Clip(se.pathBuf[start:]), tombstoneBody, sharedAcks
		}
	}
}

// newPathBuilder returns the builder for the copies of an output on one edge group.
func newPathBuilder(item *Output, copies []edgeCopy, isTombstone bool, hooks *datapath.Hooks) seqpath.Builder {
	pb := seqpath.Builder{Sequencing: copies[0].edge.sequencing, Copies: len(copies)}
	pb.ParentAwaited = pb.Sequencing.For != "" && item.Position.ParentPath != nil
	if isTombstone {
		if pb.TombstoneKind = item.Position.TombstoneKind; pb.Sequencing.Fork {
			// The kind also counts the forks that a tombstone has passed: each fork adds this constant, and its merge subtracts it.
			// The merge thus sees that the tombstone arose before the fork, and not in one of its branches.
			pb.TombstoneKind += seqpath.TombstoneForkLevel
		}
	}
	if pb.Sequencing.Fork && !isTombstone && item.Record.Header[stream.HeaderRecord] != stream.RecordFile { // a file is not counted in lines
		pb.Size = seqpath.ForkSizeOf(docbuffer.TextOf(item.Record.Body, item.Record.Header))
	}
	if len(copies) > 1 && !item.Position.IsRoot { // a source record is the same on every attempt
		pb.BodyHash = xxh3.Hash(item.Record.Body)
	}
	if len(copies) > 1 && !hooks.Has(datapath.BugNoShape) { // BugNoShape is a planted bug that omits this hash.
		for i := range copies {
			pb.BranchHash = xxh3.HashStringSeed(copies[i].edge.spec.To, pb.BranchHash)
		}
	}
	return pb
}

// addEdgeCopies adds a copy for each edge of a group at the given port, or at any port if port is nil. If the role
// splits its output, it adds only one copy.
func (se *sequencedEdges) addEdgeCopies(group int, port *string, item *Output) {
	for _, e := range se.outlet.openEdges {
		if e.sequencing.ForkPath != group || port != nil && e.spec.Port != *port || e.lossy != nil || e.isSkippedBySplit(&item.Record) {
			continue
		}
		se.copies = append(se.copies, edgeCopy{edge: e})
		if se.outlet.isSplit() {
			return
		}
	}
}

// tombstoneBodyFor returns the body of the tombstone that an edge group gets in place of item. The body names the role
// that produced no output, or is seqpath.PlaceholderBody.
func (se *sequencedEdges) tombstoneBodyFor(group int, item *Output) []byte {
	getsSibling := func(e *outboundEdge) bool {
		return e.sequencing.ForkPath == group && slices.Contains(item.Position.Siblings.Ports, e.spec.Port)
	}
	switch {
	case item.Position.NoOutput && item.Record.Body != nil:
		return item.Record.Body
	case item.Position.Siblings != nil && slices.ContainsFunc(se.outlet.openEdges, getsSibling):
		return []byte(seqpath.PlaceholderBody)
	}
	return []byte(se.outlet.cfg.Role)
}
