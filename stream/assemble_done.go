package stream

import (
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

// An assembling role (a merge or an ordered role) acks all records of a group together. If its node crashes at that
// moment, only some of the acks may arrive. The other records are then redelivered to the role's next node, where they
// would wait forever for those that were acked.
//
// Senders resolve this. They track which outputs are acked together. A record is parked if the assembling role has
// received it and holds it until others arrive. If one output is acked while another stays parked, the sender follows
// the parked record with a "done" tombstone, which tells the receiver that its group needs no more parts.
//
// A role may feed several assembling roles, which ack independently. An edge group is a set of edges that lead to the
// same assembling roles. The outputs of one input, called siblings, have one ackGroup for each edge group.

// ackGroup is a set of outputs of one input that a downstream role acks together. Protected by Outlet.mu.
type ackGroup struct {
	acked  bool // at least one of the outputs is acked
	isFork bool // the outputs are the copies of a fork, which a merge acks together
	// outer is set for a fork whose input has several outputs. It is the group of all those outputs, which a role after
	// the merge acks together.
	outer   *ackGroup
	outputs *siblingSet // all outputs of the input; set only in the outermost group, and may be nil there too
}

// markAcked records that one output of the group is acked. g may be nil.
func (g *ackGroup) markAcked() {
	for ; g != nil; g = g.outer {
		g.acked = true
	}
}

// hasAckedOutput reports whether an output of the group, or of its outer group, is acked. g may be nil.
func (g *ackGroup) hasAckedOutput() bool { return g != nil && (g.acked || g.outer.hasAckedOutput()) }

// siblingsIfAnyAcked returns the set of all outputs of the group's input, if they go to several edge groups and those of
// at least one edge group are acked. Otherwise it returns nil. g may be nil.
func (g *ackGroup) siblingsIfAnyAcked() *siblingSet {
	if g != nil && g.outer != nil {
		g = g.outer
	}
	// parentPath, the sequence path of the input, is set only if there are several edge groups.
	if g != nil && g.outputs != nil && g.outputs.parentPath != nil {
		for _, group := range g.outputs.ackGroups {
			if group.acked {
				return g.outputs
			}
		}
	}
	return nil
}

// scanParked runs periodically over the link's parked records. It cancels orphans, whose ack nobody awaits, and sends a
// done tombstone after each record whose group is acked. The tombstone is not sent before the second scan, because
// usually the record's own ack is about to arrive.
func (s *Sender) scanParked() {
	s.scansSinceAck++
	// Wake the link's writer to finish a drain, or to send a CANCEL frame, which lists the records that the sender has
	// withdrawn. Such a frame is also due if the last one could not hold the entire list.
	if s.cancelDue = s.cancelDue || s.cancelTruncated; s.cancelDue || s.draining {
		wait.Notify(s.wakeWriter)
	}
	slotHasUnhandledOrphans := s.slotsWithUnhandledOrphans()
	for seq := s.window.base; seq < s.window.next; seq++ {
		switch entry := s.window.entryAt(seq); {
		case !entry.sequenced || !entry.handled: // not parked: it has no sequence path, or the receiver's handler has not returned yet
		// Keep an orphan while its slot has unhandled ones, or the slot's next owner could get a key's records with a gap.
		case entry.tracker.isOrphan() && slotHasUnhandledOrphans[entry.slot]:
		case entry.tracker.isOrphan() && !s.outlet.cfg.Hooks.Has(BugOrphans): // BugOrphans is a planted bug.
			// Sometimes reports to the simulator that a rare branch was reached.
			s.outlet.cfg.Hooks.Sometimes("a sender drops an orphan")
			s.cancelRecord(seq)
		case s.isGroupAcked(entry):
			// Send the tombstone at scans 2, 4, 8 and so on.
			if entry.scansSinceGroupAcked++; entry.scansSinceGroupAcked&(entry.scansSinceGroupAcked-1) == 0 && entry.scansSinceGroupAcked > 1 {
				s.edge.sendDoneTombstone(entry, seq)
			}
		case entry.ackGroup.siblingsIfAnyAcked() != nil:
			s.outlet.sequenced.sendDoneToOtherGroups(entry.ackGroup.siblingsIfAnyAcked(), entry, seq)
		}
	}
}

// isGroupAcked reports whether a record is acked that the downstream role acks together with this one. That is either
// another output of the same input or, if this role is an ordered role too, another descendant of the same source
// record.
func (s *Sender) isGroupAcked(entry *windowEntry) bool {
	// The tracker counts the unacked outputs of the entry's input. If this role has assembled that input itself, the
	// tracker belongs to an assemblyGroup.
	group, inGroup := entry.tracker.slab.owner.(*assemblyGroup)
	// sequencing.For names the downstream assembling roles that wait for this role's outputs.
	return entry.ackGroup.hasAckedOutput() || inGroup && s.edge.sequencing.For != "" && group.partlyAcked.Load()
}

// sendDoneTombstone queues a tombstone with the same position as a parked record, to report that its group is acked.
func (e *outboundEdge) sendDoneTombstone(entry *windowEntry, seq uint64) {
	var r wire.Record
	// Trail is the sequence path, which also stores the kind of a tombstone. tombstoneForkLevel is added to the kind for each
	// fork that the tombstone passes, and subtracted at the matching merge, so the remainder is the actual kind.
	if entry.buffer.decodeRecord(seq, &r); sequencePath(r.Trail).tombstoneKind()%tombstoneForkLevel == tombstoneDone {
		return // otherwise done tombstones would multiply while the downstream role is away
	}
	e.outlet.cfg.Hooks.Sometimes("a sender says that a group is done with")
	r.Key, r.Header, r.At, r.Body, r.Attempt, r.Suspect = nil, nil, "", nil, 1, false // a tombstone has no payload
	tombstone := byte(tombstoneDone)
	// If only a role after the merge has acked, raise the level, so that the tombstone passes through the merge.
	if g := entry.ackGroup; g != nil && g.isFork && !g.acked {
		tombstone += tombstoneForkLevel
	}
	r.Trail = sequencePath(r.Trail).withKind(tombstone)
	e.trackNewRecord(&r, entry.tracker)
	// Queue the tombstone like any record that is not assigned to a link yet.
	u := e.outlet.newUnassigned(&r, ackParent{tracker: entry.tracker})
	if e.keyed != nil {
		e.keyed.insertQueued(len(e.keyed.slots[r.Slot].queue), u)
	} else {
		e.plain.unassigned = append(e.plain.unassigned, u)
	}
}

// crossGroupDoneDelay is how long an input stays parked in one edge group before done tombstones go to the other
// groups. The delay doubles for each repetition.
const crossGroupDoneDelay = 8 * time.Second

// sendDoneToOtherGroups sends a done tombstone to each edge group that has already acked outputs of a parked record's
// input.
//
// The input itself is not acked, because this record is parked. The upstream senders therefore cannot find out that
// those groups are finished. That can deadlock, because the record that this one waits for may itself be waiting in one
// of them.
func (se *sequencedEdges) sendDoneToOtherGroups(siblings *siblingSet, entry *windowEntry, seq uint64) {
	now := time.Now()
	if siblings.doneInterval == 0 {
		siblings.doneSentAt, siblings.doneInterval = now, crossGroupDoneDelay
	}
	if now.Sub(siblings.doneSentAt) < siblings.doneInterval {
		return
	}
	var r wire.Record
	entry.buffer.decodeRecord(seq, &r)
	item := outputItem{ackParent: ackParent{tracker: entry.tracker},
		pos: outputPosition{parentPath: siblings.parentPath, noOutput: true, tombstoneKind: tombstoneDone, last: true}}
	item.rec = wire.Record{Source: r.Source, Gen: r.Gen, Claim: r.Claim, Seq: r.Seq, Path: r.Path, Attempt: 1}
	tombstones := slices.DeleteFunc(se.buildCopies(&item), func(c edgeCopy) bool {
		// With `send: split`, another edge may take the tombstone of an edge that has no links.
		unreachable := len(c.edge.senders) == 0 && c.edge.plain.bestSender(0) == nil
		return unreachable || !siblings.ackGroups[c.edge.sequencing.For].hasAckedOutput()
	})
	if trySendCopies(tombstones, &item) == nil {
		siblings.doneSentAt, siblings.doneInterval = now, 2*siblings.doneInterval
	}
}
