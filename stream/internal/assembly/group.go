package assembly

import (
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"weir/stream/internal/acktrack"
	"weir/stream/internal/memory"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// truncatedBodyBytes is how much of each body is retained for a group that will become a dead letter, because its parts
// need too much memory. It is enough to identify the record there.
const truncatedBodyBytes = 256

// Group collects records that belong together, called its parts. In a merge, these are the outputs of all
// branches for one forked record. In an ordered role, they are the records that descend from one source record. The
// parts are sorted by sequence path, and the group is complete when no gap is left. It is then delivered to a handler.
//
// An upstream role may process a record again after a failure, and produce different outputs in that attempt. Parts from
// different attempts do not fit together, so the one that arrives later replaces the other.
//
// All parts are acked together, once everything that was produced from them is acked. The ack of one part therefore
// proves that the entire group is finished. If other parts are delivered again, their group need not wait for the rest.
type Group struct {
	parts         []Part // sorted by sequence path; protected by Inlet.mu until delivery
	replacedParts []Part // parts that a duplicate, or a part from another attempt, has pushed out
	gaps          int    // positions before, between or after the parts where something is missing
	tombstones    int    // parts that are placeholders for missing outputs
	bytes         int
	ackedEarlier  bool // a sender reports that a part was acked before, which proves that the group is finished
	delivered     bool // the group has gone to a handler or been discarded, and accepts no more parts
	timedOut      bool // the group was delivered before all parts had arrived

	merged         wire.Record // in a merge: the record that stands for all parts
	dataParts      []Part      // in a merge: the parts that are not tombstones
	rejectErr      error       // why the group becomes a dead letter, or nil
	storedForkName string      // name of the fork, if its parts were stored for a replay
	timeoutTicks   int         // the group's age, counted by the periodic timer that enforces the merge's timeout

	slabs       *acktrack.SlabPool // the pool to which the parts' ack trackers return once they are acked
	unacked     atomic.Int32       // delivered records that are not acked yet
	partlyAcked atomic.Bool        // some of the delivered records are acked

	reusable  atomic.Bool // nothing refers to the group any more
	abandoned atomic.Bool // nobody awaits the group's ack

	mu         sync.Mutex
	acked      bool
	duplicates []*acktrack.Tracker // duplicates and parts of superseded attempts, to be acked with the group
}

// reset prepares the group for reuse.
func (g *Group) reset() {
	clear(g.parts) // drop the references to their buffers
	*g = Group{slabs: g.slabs, parts: g.parts[:0]}
}

// Part is a record that waits for other records. The slices in Record point into Buffer.
type Part struct {
	Record  wire.Record
	elems   seqpath.Elements     // the elements of the record's sequence path, by which parts are sorted
	Tracker *acktrack.Tracker    // a reference count; releasing its last reference acks the record
	Buffer  *memory.SharedBuffer // nil once the part has released it
}

// conflictsWith reports whether two parts cannot be in the same group, because they have the same position or come from
// different attempts.
func (p *Part) conflictsWith(other *Part) bool {
	_, relation := p.elems.Compare(other.elems)
	return relation == seqpath.Conflict
}

// conflictRange finds the position of p. The parts in g.parts[from:to] conflict with p. If there are none, from equals
// to and is the insertion index.
func (g *Group) conflictRange(p *Part) (from, to int) {
	from = sort.Search(len(g.parts), func(i int) bool {
		before, _ := g.parts[i].elems.Compare(p.elems)
		return !before
	})
	to = from
	for from > 0 && g.parts[from-1].conflictsWith(p) {
		from--
	}
	for to < len(g.parts) && g.parts[to].conflictsWith(p) {
		to++
	}
	return from, to
}

// add inserts a part, and replaces any that conflict with it. If those came from another attempt, previously
// replaced parts of p's own attempt may fit again, and are restored.
func (g *Group) add(p *Part) {
	from, to := g.conflictRange(p)
	otherAttempt := from < to && !slices.Equal(g.parts[from].elems, p.elems)
	g.replaceRange(p, from, to)
	if otherAttempt {
		g.replacedParts = slices.DeleteFunc(g.replacedParts, func(old Part) bool {
			from, to := g.conflictRange(&old)
			if from == to {
				g.replaceRange(&old, from, to)
			}
			return from == to
		})
	}
}

// replaceRange replaces g.parts[from:to] with p, and updates the count of gaps.
func (g *Group) replaceRange(p *Part, from, to int) {
	for i := from; i <= to; i++ {
		g.gaps -= g.gapBefore(i)
	}
	for i := from; i < to; i++ {
		g.adjustTotals(&g.parts[i], -1)
		g.replacedParts = append(g.replacedParts, g.parts[i])
	}
	if g.rejectErr != nil {
		p.truncateBody()
	}
	if from == len(g.parts) {
		g.parts = append(g.parts, *p) // the common case
	} else {
		g.parts = slices.Replace(g.parts, from, to, *p)
	}
	g.adjustTotals(p, 1)
	g.gaps += g.gapBefore(from) + g.gapBefore(from+1)
}

// adjustTotals updates the group's counters for a part that is added (sign 1) or removed (sign -1).
func (g *Group) adjustTotals(p *Part, sign int) {
	g.bytes += sign * (len(p.Record.Body) + memory.QueuedRecordOverhead)
	if seqpath.Path(p.Record.SequencePath).TombstoneKind() != 0 { // kind 0 is an ordinary record
		g.tombstones += sign
	}
}

// gapBefore returns 1 if a part is missing immediately before index i, and 0 otherwise. i may be len(g.parts).
func (g *Group) gapBefore(i int) int {
	contiguous := true
	switch {
	case len(g.parts) == 0:
	case i == 0:
		contiguous = g.parts[0].elems.IsFirst()
	case i == len(g.parts):
		contiguous = g.parts[i-1].elems.IsLast()
	default:
		_, relation := g.parts[i-1].elems.Compare(g.parts[i].elems)
		contiguous = relation == seqpath.Adjacent
	}
	if contiguous {
		return 0
	}
	return 1
}

// isComplete reports whether the group needs no more parts.
func (g *Group) isComplete() bool { return g.ackedEarlier || len(g.parts) > 0 && g.gaps == 0 }

// release drops the part's reference to the buffer that holds its body.
func (p *Part) release() {
	if p.Buffer != nil {
		p.Buffer.Release()
		p.Buffer = nil
	}
}

// truncateBody copies the part's sequence path and the start of its body, and releases its buffer.
func (p *Part) truncateBody() {
	p.Record.SequencePath, p.elems, p.Record.Key = slices.Clone(p.Record.SequencePath), slices.Clone(p.elems), nil
	p.Record.Body = slices.Clone(p.Record.Body[:min(len(p.Record.Body), truncatedBodyBytes)])
	p.release()
}

// seal marks the group as delivered, so that it accepts no more parts. The replaced parts will be acked with it.
func (g *Group) seal() {
	g.delivered = true
	for i := range g.replacedParts {
		g.replacedParts[i].release()
		g.duplicates = append(g.duplicates, g.replacedParts[i].Tracker)
	}
	g.replacedParts = nil
}

// Ack is called when the records [lo, hi) that were delivered from the group are acked. After the last one, it acks all
// parts.
func (g *Group) Ack(lo, hi uint64) {
	g.partlyAcked.Store(true)
	if g.unacked.Add(-int32(hi-lo)) == 0 {
		g.ackAllParts()
	}
}

// IsPartlyAcked implements acktrack.GroupOwner.
func (g *Group) IsPartlyAcked() bool { return g.partlyAcked.Load() }

// ackAllParts acks all parts and duplicates of the group.
func (g *Group) ackAllParts() {
	g.mu.Lock()
	g.acked = true
	duplicates := g.duplicates
	g.duplicates = nil
	g.mu.Unlock()
	acks := acktrack.Releaser{Slabs: g.slabs}
	for i := range g.parts {
		acks.Release(g.parts[i].Tracker)
	}
	for _, t := range duplicates {
		acks.Release(t)
	}
	acks.Flush()
	g.reusable.Store(true)
}

// ackWithoutDelivery acks all parts that have arrived, because the group needs no further processing.
func (g *Group) ackWithoutDelivery() {
	g.seal()
	g.releaseBuffers()
	g.ackAllParts()
}

// releaseBuffers releases the bodies of all parts.
func (g *Group) releaseBuffers() {
	for i := range g.parts {
		g.parts[i].release()
	}
}

// reject marks the group as a dead letter, and releases all but the start of each body.
func (g *Group) reject(reason error) {
	if g.rejectErr != nil {
		return
	}
	g.rejectErr = reason
	for i := range g.parts {
		g.parts[i].truncateBody()
	}
}

// RetainBuffers takes another reference on the buffers of the parts, so that they stay valid for a retry of the merge's
// handler.
func (g *Group) RetainBuffers() {
	for i := range g.dataParts {
		if buf := g.dataParts[i].Buffer; buf != nil {
			buf.Retain()
		}
	}
}

// addDuplicate accepts a record that arrived after the group was delivered. The record is acked together with the
// group.
func (g *Group) addDuplicate(t *acktrack.Tracker) {
	g.mu.Lock()
	if !g.acked {
		g.duplicates = append(g.duplicates, t)
		g.mu.Unlock()
		return
	}
	g.mu.Unlock()
	g.slabs.ReleaseOne(t)
}

// Fence, like Ack and IsCancelled, belongs to acktrack.Owner, the interface of whatever waits for acks. It tells a tap's source
// to stop because another node has claimed its partition. A group has nothing to stop.
func (g *Group) Fence() {}

// IsCancelled reports whether nobody awaits the ack of the group's records any more.
func (g *Group) IsCancelled(uint64) bool { return g.abandoned.Load() }

// isAwaited reports whether a sender still waits for the part's ack.
func (p Part) isAwaited() bool { return !p.Tracker.IsOrphan() }

// hasOnlyOrphans reports whether the group is unacked, and no sender waits for the ack of any of its records.
func (g *Group) hasOnlyOrphans() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.acked && // after the ack, the pooled trackers are reused for other records
		!slices.ContainsFunc(g.parts, Part.isAwaited) && !slices.ContainsFunc(g.replacedParts, Part.isAwaited) &&
		!slices.ContainsFunc(g.duplicates, func(t *acktrack.Tracker) bool { return !t.IsOrphan() })
}

// restoreReplaced puts the replaced parts back into the group, except for orphans, which it drops. It repairs a group in
// which a part from an earlier attempt arrived late, and displaced parts that are still needed.
func (g *Group) restoreReplaced() {
	replaced := g.replacedParts
	g.replacedParts = nil
	for _, p := range replaced {
		if p.Tracker.IsOrphan() {
			p.release()
		} else {
			g.add(&p)
		}
	}
}
