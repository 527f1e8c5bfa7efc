package assembly

// An upsert sink needs only the last line of each key to win, so one late record need not hold up all later ones. The assembler
// lets those overtake it:
//
//  1. The inlet calls FindLate periodically. A source record is late if a cursor has waited for it from one call to the next.
//  2. If the sink agrees, Overtake delivers what is complete after that record, and so does Add until the record has arrived.
//  3. Each such record has the flag Overtakes. The sink then records which line wrote a key, and skips the late line.
//
// The descendants of one source record are still delivered together, and in order. Jobs have no order among themselves, so they
// always overtake each other, and need no flag.

import (
	"maps"
	"slices"

	"weir/stream/wire"
)

// seqSet is a set of sequence numbers, in pages of 64. A source reads at most 2^20 records ahead, which bounds its size.
type seqSet map[uint64]uint64

func (s seqSet) has(seq uint64) bool { return len(s) > 0 && s[seq/64]>>(seq%64)&1 != 0 }

// overtaking is the part of an orderCursor that serves overtaking.
type overtaking struct {
	isUnordered    bool   // the source is the job tap
	deliveredEarly seqSet // source records that were delivered before their turn
	// waitedBelow and lateBelow are nextSeq+1 as of the last FindLate and of the last Overtake, or else 0.
	waitedBelow, lateBelow uint64
	isLate                 bool // the result of the last FindLate
}

// hasDelivered reports whether the source record seq has had its turn.
func (cursor *orderCursor) hasDelivered(seq uint64) bool {
	return seq < cursor.nextSeq || cursor.deliveredEarly.has(seq)
}

// letsOvertake reports whether the source record seq may be delivered before its turn.
func (cursor *orderCursor) letsOvertake(seq uint64) bool {
	return seq > cursor.nextSeq && (cursor.isUnordered || cursor.lateBelow == cursor.nextSeq+1)
}

// recordDelivery is called for each record that has waited for its turn, or would have had to, when it is delivered.
func (cursor *orderCursor) recordDelivery(r *wire.Record) {
	if r.Seq <= cursor.nextSeq {
		return
	}
	if cursor.deliveredEarly == nil {
		cursor.deliveredEarly = make(seqSet)
	}
	cursor.deliveredEarly[r.Seq/64] |= 1 << (r.Seq % 64)
	r.Overtakes = !cursor.isUnordered
}

// forgetDeliveredEarly frees the pages that the cursor has passed.
func (cursor *orderCursor) forgetDeliveredEarly() {
	maps.DeleteFunc(cursor.deliveredEarly, func(page, _ uint64) bool { return page < cursor.nextSeq/64 })
}

// FindLate reports whether any complete source record waits for an earlier one, and whether one of those awaited records is late.
func (a *Assembler) FindLate() (hasWaiting, hasLate bool) {
	waiting := a.waitingGroups()
	for _, cursor := range a.cursors {
		isWaiting := cursor.ringCount > 0 || len(waiting[cursor]) > 0
		cursor.isLate = isWaiting && cursor.waitedBelow == cursor.nextSeq+1
		if cursor.waitedBelow = 0; isWaiting {
			cursor.waitedBelow = cursor.nextSeq + 1
		}
		hasWaiting, hasLate = hasWaiting || isWaiting, hasLate || cursor.isLate
	}
	return hasWaiting, hasLate
}

// waitingGroups returns the source records whose groups are complete, but not delivered, for each cursor.
func (a *Assembler) waitingGroups() map[*orderCursor][]uint64 {
	waiting := make(map[*orderCursor][]uint64)
	for id, group := range a.groups {
		if cursor := a.cursors[id.GenerationID]; cursor != nil && !group.delivered && group.isComplete() {
			waiting[cursor] = append(waiting[cursor], id.seq)
		}
	}
	return waiting
}

// Overtake delivers what waits for a record that FindLate has found to be late, unless that has arrived since.
func (a *Assembler) Overtake() {
	waiting := a.waitingGroups()
	for _, cursor := range a.cursors {
		if !cursor.isLate || cursor.waitedBelow != cursor.nextSeq+1 {
			continue
		}
		cursor.lateBelow = cursor.nextSeq + 1
		seqs := waiting[cursor]
		for i := range cursor.ring {
			if p := &cursor.ring[i]; p.Tracker != nil {
				seqs = append(seqs, p.Record.Seq)
			}
		}
		slices.Sort(seqs)
		for _, seq := range seqs {
			a.deliverSourceRecord(cursor, seq)
		}
	}
}
