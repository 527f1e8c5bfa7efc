package send

import (
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/link"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// An assembling role (a merge or an ordered role) acks all records that belong together at the same time. If its node
// crashes at that moment, only some of the acks may arrive. The other records are then redelivered to the role's next
// node, where they would wait forever for those that were acked.
//
// Senders resolve this. They track in an ackGroup which outputs are acked together. A record is parked if the assembling
// role has received it and holds it until others arrive. If one output of an ackGroup is acked while another stays
// parked, the sender sends a "done" tombstone. That tells the receiver to stop waiting for the records that belong with
// the parked one.
//
// A role may feed several assembling roles, which ack independently. An edge group is a set of edges that lead to the
// same assembling roles. The outputs of one input, called siblings, have one ackGroup for each edge group.

// scanParked runs periodically over the link's parked records. It drops orphans, whose ack nobody awaits, and sends a
// done tombstone for each record whose ackGroup has an acked output. The tombstone is not sent before the second scan,
// because usually the record's own ack is about to arrive.
func (s *Sender) scanParked() {
	s.scansSinceAck++
	// Wake the link's writer to finish a drain, or to send a CANCEL frame, which tells the receiver about the dropped
	// orphans. Another such frame is due if the last one could not hold the entire list.
	if s.cancel.isDue = s.cancel.isDue || s.cancel.isTruncated; s.cancel.isDue || s.draining {
		wait.Notify(s.wakeWriter)
	}
	slotHasUnhandledOrphans := s.slotsWithUnhandledOrphans()
	for seq, entry := range s.link.All {
		switch {
		case s.link.Stage(seq) != link.Parked:
		// Keep an orphan while its slot has other orphans that no handler has finished. If the link closed, the slot's next owner
		// would otherwise get those later records of a key without this one.
		case entry.tracker.IsOrphan() && slotHasUnhandledOrphans[entry.slot]:
		case entry.tracker.IsOrphan() && !s.outlet.cfg.Hooks.Has(datapath.BugOrphans): // BugOrphans is a planted bug.
			// Sometimes reports to the simulator that a rare branch was reached.
			s.outlet.cfg.Hooks.Sometimes("a sender drops an orphan")
			entry.tracker.RunCleanups() // The tracker keeps this output's reference, and so never finishes.
			s.cancelRecord(seq)
		case s.isGroupAcked(entry):
			// Send the tombstone at scans 2, 4, 8 and so on.
			if entry.scansSinceGroupAcked++; entry.scansSinceGroupAcked&(entry.scansSinceGroupAcked-1) == 0 && entry.scansSinceGroupAcked > 1 {
				s.edge.sendDoneTombstone(entry, seq)
			}
		case entry.ackGroup.SiblingsIfAnyAcked() != nil:
			s.outlet.sequenced.sendDoneToOtherEdges(entry.ackGroup.SiblingsIfAnyAcked(), entry, seq)
		}
	}
}

// isGroupAcked reports whether a record is acked that the downstream role acks together with this one. That is either
// another output of the same input or, if this role is an ordered role too, another descendant of the same source
// record.
func (s *Sender) isGroupAcked(entry *windowEntry) bool {
	// entry.tracker counts the unacked outputs of the entry's input, and its slab's owner is where that input came from. If
	// this role is an assembling role too, that is the group of records that it delivered together.
	assembled, isAssembled := entry.tracker.Slab.Owner.(acktrack.GroupOwner)
	// sequencing.For is not empty if a downstream assembling role waits for the records of this edge.
	return entry.ackGroup.HasAckedOutput() || isAssembled && s.edge.sequencing.For != "" && assembled.IsPartlyAcked()
}

// sendDoneTombstone queues a done tombstone with the same sequence path as a parked record.
func (e *outboundEdge) sendDoneTombstone(entry *windowEntry, seq uint64) {
	var r wire.Record
	// Send no tombstone for a record that is itself a done tombstone. The kind of a tombstone is stored in its sequence path.
	// Each fork adds seqpath.TombstoneForkLevel to the kind, and the matching merge subtracts it, so only the remainder counts.
	if entry.buffer.DecodeRecord(seq, &r); seqpath.Path(r.SequencePath).TombstoneKind()%seqpath.TombstoneForkLevel == seqpath.TombstoneDone {
		return // otherwise done tombstones would multiply while the downstream role does not ack them
	}
	e.outlet.cfg.Hooks.Sometimes("a sender says that a group is done with")
	r.Key, r.Header, r.At, r.Body, r.Attempt, r.Suspect = nil, nil, "", nil, 1, false // a tombstone has no payload
	kind := byte(seqpath.TombstoneDone)
	// If only a role after the merge has acked, the tombstone is meant for that role. Mark it as coming from before the fork,
	// so that the merge passes it on.
	if g := entry.ackGroup; g != nil && g.IsFork && !g.Acked {
		kind += seqpath.TombstoneForkLevel
	}
	r.SequencePath = seqpath.Path(r.SequencePath).WithKind(kind)
	e.trackNewRecord(&r, entry.tracker)
	// Queue the tombstone like any record that is not assigned to a link yet.
	u := e.outlet.newUnassigned(&r, ackParent{tracker: entry.tracker})
	if e.keyed != nil {
		e.keyed.insertQueued(len(e.keyed.slots[r.Slot].queue), u)
	} else {
		e.plain.unassigned = append(e.plain.unassigned, u)
	}
}

// otherEdgesDoneDelay is how long a record stays parked before sendDoneToOtherEdges sends its tombstones. The delay
// doubles for each repetition.
const otherEdgesDoneDelay = 8 * time.Second

// sendDoneToOtherEdges handles a record that is parked downstream of one edge group, while other edge groups have acked
// its siblings. It sends a done tombstone to each of those other edge groups.
//
// Normally an upstream sender would send such tombstones, after it has seen an ack. But the siblings' input is not acked
// while this record is parked, so no upstream sender can tell that they are needed. That can deadlock: the record that
// this one waits for may itself be held downstream of one of the other edge groups, until the tombstone arrives there.
func (se *sequencedEdges) sendDoneToOtherEdges(siblings *seqpath.SiblingSet, entry *windowEntry, seq uint64) {
	now := time.Now()
	if siblings.DoneInterval == 0 {
		siblings.DoneSentAt, siblings.DoneInterval = now, otherEdgesDoneDelay
	}
	if now.Sub(siblings.DoneSentAt) < siblings.DoneInterval {
		return
	}
	var r wire.Record
	entry.buffer.DecodeRecord(seq, &r)
	item := Output{Tracker: entry.tracker,
		Position: seqpath.Position{ParentPath: siblings.ParentPath, NoOutput: true, TombstoneKind: seqpath.TombstoneDone, Last: true}}
	item.Record = wire.Record{Source: r.Source, Gen: r.Gen, Claim: r.Claim, Seq: r.Seq, Path: r.Path, Attempt: 1}
	tombstones := slices.DeleteFunc(se.buildCopies(&item), func(c edgeCopy) bool {
		// An edge without links is still reachable if the role has `send: split`, because bestSender may then choose a link of
		// another edge.
		unreachable := len(c.edge.senders) == 0 && c.edge.plain.bestSender(0) == nil
		return unreachable || !siblings.AckGroups[c.edge.sequencing.For].HasAckedOutput()
	})
	if trySendCopies(tombstones, &item) == nil {
		siblings.DoneSentAt, siblings.DoneInterval = now, 2*siblings.DoneInterval
	}
}
