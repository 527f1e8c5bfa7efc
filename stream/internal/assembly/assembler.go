package assembly

import (
	"math"
	"time"

	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/memory"
	"weir/stream/internal/seqpath"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
)

const (
	// Records that belong together, such as the parts of one fork, form a group. Garbage collection (GC) evicts the groups
	// that are acked from memory. These constants control when it runs.
	//
	// minGroupsBeforeGC is the number of groups from which creating another one can trigger it.
	minGroupsBeforeGC = 1024
	// maxRetainedGroups is how many groups a merge with a Timeout retains before it also evicts acked groups above
	// the low-water mark. That many groups take about 12 MiB.
	maxRetainedGroups = 1 << 15
	// groupGCInterval is how often acked groups are evicted even if there are few. Even a few may keep the buffers of
	// duplicate records in memory.
	groupGCInterval = time.Second
)

// MaxAmplifiedBytes returns how many bytes of outputs one input line may produce upstream of a merge or an ordered role.
// The limit is a quarter of the memory budget, and small enough that sums cannot overflow.
func MaxAmplifiedBytes(b *datapath.Budget) int { return int(min(b.Max()/4, math.MaxInt/2)) }

// Output receives the records that an assembler releases. An inlet implements it.
type Output interface {
	// CanDeliverNow reports whether a record may go directly into the batch that is being filled.
	CanDeliverNow(r *wire.Record) bool
	// DeliverNow delivers a record that CanDeliverNow has accepted. t is its ack tracker, which acks the record once all its
	// outputs are acked. buf, which may be nil, holds the record's body. group, which may be nil
	// too, holds the parts from which the record was merged.
	DeliverNow(r *wire.Record, t *acktrack.Tracker, buf *memory.SharedBuffer, group *Group)
	// Queue queues a record until a handler is free. It has the parameters of DeliverNow.
	Queue(r *wire.Record, t *acktrack.Tracker, buf *memory.SharedBuffer, group *Group)
	// RequestTick asks for Assembler.Tick to be called after an eighth of the Timeout. Those calls are how the assembler
	// measures the time that parts have waited. In an ordered role, it asks for calls of FindLate instead.
	RequestTick()
	// Origin returns the pipeline and the role from which a record has come. The role is "" for a replayed dead letter.
	Origin(t *acktrack.Tracker) (pipeline, role string)
}

// Assembler holds the records of an inlet that wait for other records. It implements both kinds of assembling roles: a
// merge waits for all parts of a fork (merge.go), and an ordered role waits for all earlier records of the tap
// (order.go). Records that belong together form a Group, which is complete when their sequence paths
// have no gap (package seqpath).
//
// Waiting records consume neither credit nor space in their sender's window. Otherwise they could block the very
// records that they wait for, which may have to arrive on the same link.
//
// The assembler is a state machine without goroutines or a clock, so that test scripts (testdata/gather) can drive it.
// Its inputs are the methods Add, RecordLowWater, Tick and DropOrphans. It passes records to out, and acks to the links
// on which the records arrived. In an inlet, it is protected by Inlet.mu.
type Assembler struct {
	datapath.Assembly
	out       Output
	budget    *datapath.Budget
	hooks     *datapath.Hooks
	lowWater  watermark.Low // below its low-water mark, all records of a source are acked
	PartStore *PartStore    // stores the parts of failed forks for a replay; if nil, they are discarded

	groups        map[groupID]*Group
	groupsAfterGC int       // len(groups) after the last eviction
	freeGroups    []*Group  // evicted groups, for reuse
	lastGCAt      time.Time // time of the last periodic eviction
	// cursors has an ordered role's read cursor for each generation of each source. A cursor knows the next sequence number
	// to deliver, and keeps records that arrive early in a ring buffer.
	cursors            map[watermark.GenerationID]*orderCursor
	lastCursor         *orderCursor // cursor of the most recent record
	lastCursorWithRing *orderCursor // the cursor that most recently got a ring; the next one to need a ring takes it over, if it is empty
	totalRingSize      int          // total entries in the rings of all cursors
	current            Part         // the record that add is processing
}

// groupID identifies the records that belong together: those that descend from the source record seq and, in a merge,
// from one fork.
type groupID struct {
	watermark.GenerationID
	seq, forkKey uint64
}

// New returns an empty assembler. marks has the low-water marks of the sources, which the assembler updates. hooks may be nil.
func New(gather datapath.Assembly, budget *datapath.Budget, hooks *datapath.Hooks, marks watermark.Low, out Output) *Assembler {
	return &Assembler{
		Assembly: gather, out: out, budget: budget, hooks: hooks, lowWater: marks,
		groups: make(map[groupID]*Group), cursors: make(map[watermark.GenerationID]*orderCursor),
	}
}

// Add takes a record, which is delivered once all records that it must wait for have arrived. t acks it, and buf holds its
// body. The caller keeps its own reference to buf until the batch that is being filled has had its call.
func (a *Assembler) Add(r *wire.Record, t *acktrack.Tracker, buf *memory.SharedBuffer) {
	// A lane is a finer hash bucket within a slot, and different lanes are handled concurrently. An assembling role uses no
	// lanes, whatever the peer sent.
	r.Lane = 0
	if a.Order {
		r.Keyed, r.Slot = true, 0 // a single slot makes the records run one at a time
		if a.tryDeliverDirect(r, t) {
			return
		}
	}
	a.current = Part{Record: *r, Tracker: t, Buffer: buf}
	p := &a.current
	if p.Tracker.IsOrphan() { // the sender has since given the record to another node
		return
	}
	buf.Retain()
	if a.Order {
		p.elems = seqpath.Path(p.Record.SequencePath).Elements()
		a.addToOrder(p)
		return
	}
	a.addToMerge(p)
}

// findOrCreateGroup returns the group with the given ID.
func (a *Assembler) findOrCreateGroup(id groupID) *Group {
	if len(a.groups) >= max(minGroupsBeforeGC, 2*a.groupsAfterGC) {
		a.evictAckedGroups()
	}
	group := a.groups[id]
	switch n := len(a.freeGroups); {
	case group != nil:
	case n > 0:
		group, a.freeGroups = a.freeGroups[n-1], a.freeGroups[:n-1]
		a.groups[id] = group
	default:
		group = &Group{slabs: &a.budget.Slabs} // slabs is the pool from which ack trackers are allocated
		a.groups[id] = group
	}
	return group
}

// evictAckedGroups removes the groups that are acked, and those whose source record is below the low-water mark. Two
// kinds of acked groups stay until the mark passes them, so that a part which arrives later is recognized:
//
//   - A group that timed out, because its missing parts may still arrive.
//   - Any group of a merge with a Timeout, up to maxRetainedGroups. A part that is redelivered alone would otherwise
//     start a new group, which would time out.
func (a *Assembler) evictAckedGroups() {
	for id, group := range a.groups {
		belowMark := id.seq < a.lowWater.FirstUnacked(id.GenerationID)
		if belowMark && !group.delivered {
			group.ackWithoutDelivery()
		}
		switch {
		case !group.reusable.Load(): // something still refers to the group
		case !belowMark && (group.timedOut || a.Timeout > 0 && len(a.groups) <= maxRetainedGroups):
			group.parts, group.dataParts = nil, nil // drop the references to their buffers
		default:
			delete(a.groups, id)
			if len(a.freeGroups) < minGroupsBeforeGC {
				group.reset()
				a.freeGroups = append(a.freeGroups, group)
			}
		}
	}
	a.groupsAfterGC = len(a.groups)
}

// mayHaveLostMark reports whether the low-water mark of a generation may have been evicted. The inlet keeps the marks of
// at most watermark.MaxMarksPerSource generations of a source, so that is possible if the generation has no mark and its source
// is at the limit. The limit is often reached, because every `weir put`, which sends records into a pipeline, starts a
// generation. The result is also true for a generation that is too new to have a mark.
func (a *Assembler) mayHaveLostMark(id watermark.GenerationID) bool {
	return a.lowWater.Find(id) == nil && len(a.lowWater[id.Source]) == watermark.MaxMarksPerSource
}

// deliverIfComplete delivers a group that has all its parts. In an ordered role, the group also waits for all earlier
// source records.
func (a *Assembler) deliverIfComplete(id groupID, group *Group) {
	switch {
	case !group.isComplete():
	case !a.Order:
		a.completeFork(group, nil)
	case a.cursors[id.GenerationID].hasDelivered(id.seq), a.cursors[id.GenerationID].letsOvertake(id.seq): // The first is a redelivery.
		a.deliverGroup(id, group)
	default:
		a.deliverReady(a.cursors[id.GenerationID])
	}
}

// deliverPart delivers a single record, which keeps its own ack tracker.
func (a *Assembler) deliverPart(p *Part) {
	if a.out.CanDeliverNow(&p.Record) {
		a.out.DeliverNow(&p.Record, p.Tracker, p.Buffer, nil)
		return
	}
	a.out.Queue(&p.Record, p.Tracker, p.Buffer, nil)
}

// RecordLowWater stores a low-water mark, and reports whether it is new. It also discards waiting records whose
// source records are acked.
func (a *Assembler) RecordLowWater(m wire.LowWater, now time.Time) bool {
	if a.Timeout > 0 && a.mayHaveLostMark(watermark.GenerationID{Source: m.Source, Gen: m.Gen}) {
		// The source is at its limit of marks, so storing m will evict the mark of another generation. That mark is the only
		// evidence that the generation's groups are acked, so evict those groups while it is still there.
		a.evictAckedGroups()
	}
	if !a.lowWater.Raise(m) {
		return false
	}
	if a.Order {
		a.skipToLowWater(m)
	}
	if now.Sub(a.lastGCAt) >= groupGCInterval {
		a.lastGCAt = now
		a.evictAckedGroups()
		a.evictIdleCursors()
	}
	return true
}

// DropAll discards all waiting records without acking them.
func (a *Assembler) DropAll() {
	clear(a.groups)
	clear(a.cursors)
	a.lastCursor, a.lastCursorWithRing, a.totalRingSize = nil, nil, 0
}

// DropOrphans discards waiting orphans, which are records whose ack nobody awaits any more. It drops those in the rings
// of an ordered role, and each group that consists only of orphans.
func (a *Assembler) DropOrphans() {
	for _, cursor := range a.cursors {
		for i := 0; cursor.ringCount > 0 && i < len(cursor.ring); i++ {
			if p := &cursor.ring[i]; p.Tracker != nil && p.Tracker.IsOrphan() {
				p.release()
				*p = Part{}
				cursor.ringCount--
			}
		}
	}
	for id, group := range a.groups {
		switch {
		case group.hasOnlyOrphans():
			group.abandoned.Store(true) // records that nobody awaits the group's ack
			delete(a.groups, id)        // a redelivered part starts a new group
			if !group.delivered {
				group.seal() // accept no more parts
				group.releaseBuffers()
			}
		// When a duplicate or a part from another attempt arrives, it replaces the earlier part, which the group sets aside. If
		// the newer part has become an orphan, the earlier one may complete the group after all.
		case len(group.replacedParts) > 0:
			group.restoreReplaced()
			a.deliverIfComplete(id, group)
		}
	}
}
