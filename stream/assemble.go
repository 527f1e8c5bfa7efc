package stream

import (
	"math"
	"time"

	"weir/stream/internal/acktrack"
	"weir/stream/internal/seqpath"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
)

// Assembly configures an assembling role, which holds its records until all that belong together have arrived. The
// role is either a merge or an ordered role.
type Assembly struct {
	// Order makes the role an ordered role, whose handler receives the records in the order in which their tap read
	// them. Otherwise the role is a merge, whose handler receives all parts of a fork together, in Record.Parts.
	Order bool
	// Any makes a merge handle a fork even if some branch produced no output. Otherwise such a fork becomes a dead
	// letter.
	Any bool
	// Timeout is how long the parts of a fork wait for the remaining ones. 0 means forever. After the timeout, missing
	// parts are treated as if their branch had produced no output. The clock stops while the role has a backlog,
	// because the missing parts may be in it.
	Timeout time.Duration
}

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

// maxAmplifiedBytes returns how many bytes of outputs one input line may produce upstream of a merge or an ordered role.
// The limit is a quarter of the memory budget, and small enough that sums cannot overflow.
func maxAmplifiedBytes(b *Budget) int { return int(min(b.Max()/4, math.MaxInt/2)) }

// assemblerOutput receives the records that an assembler releases. In an inlet, assemblyIntake implements it.
type assemblerOutput interface {
	// canDeliverNow reports whether a record may go directly into the batch that is being filled.
	canDeliverNow(r *wire.Record) bool
	// deliverNow delivers a record that canDeliverNow has accepted. t is its ack tracker, which acks the record once all its
	// outputs are acked. rb, which may be nil, is the received batch that holds the record's body. group, which may be nil
	// too, holds the parts from which the record was merged.
	deliverNow(r *wire.Record, t *acktrack.Tracker, rb *receivedBatch, group *assemblyGroup)
	// queueForHandler queues a record until a handler is free.
	queueForHandler(qr queuedRecord)
	// requestTick asks for assembler.tick to be called after an eighth of the Timeout. Those calls are how the assembler
	// measures the time that parts have waited.
	requestTick()
}

// assembler holds the records of an inlet that wait for other records. It implements both kinds of assembling roles: a
// merge waits for all parts of a fork (assemble_merge.go), and an ordered role waits for all earlier records of the tap
// (assemble_order.go). Records that belong together form an assemblyGroup, which is complete when their sequence paths
// have no gap (package seqpath).
//
// Waiting records consume neither credit nor space in their sender's window. Otherwise they could block the very
// records that they wait for, which may have to arrive on the same link.
//
// The assembler is a state machine without goroutines or a clock, so that test scripts (testdata/gather) can drive it.
// Its inputs are the methods add, recordLowWater, tick and dropOrphans. It passes records to out, and acks to the links
// on which the records arrived. In an inlet, it is protected by Inlet.mu.
type assembler struct {
	Assembly
	out       assemblerOutput
	budget    *Budget
	hooks     *Hooks
	lowWater  watermark.Low  // below its low-water mark, all records of a source are acked
	partStore *forkPartStore // stores the parts of failed forks for a replay; if nil, they are discarded

	groups        map[groupID]*assemblyGroup
	groupsAfterGC int              // len(groups) after the last eviction
	freeGroups    []*assemblyGroup // evicted groups, for reuse
	lastGCAt      time.Time        // time of the last periodic eviction
	// cursors has an ordered role's read cursor for each generation of each source. A cursor knows the next sequence number
	// to deliver, and keeps records that arrive early in a ring buffer.
	cursors            map[watermark.GenerationID]*orderCursor
	lastCursor         *orderCursor // cursor of the most recent record
	lastCursorWithRing *orderCursor // the cursor that most recently got a ring; the next one to need a ring takes it over, if it is empty
	totalRingSize      int          // total entries in the rings of all cursors
	current            groupPart    // the record that add is processing
}

// groupID identifies the records that belong together: those that descend from the source record seq and, in a merge,
// from one fork.
type groupID struct {
	watermark.GenerationID
	seq, forkKey uint64
}

func newAssembler(cfg *InletConfig, marks watermark.Low, out assemblerOutput) *assembler {
	return &assembler{
		Assembly: *cfg.Assembly, out: out, budget: cfg.Budget, hooks: cfg.Hooks, lowWater: marks,
		groups: make(map[groupID]*assemblyGroup), cursors: make(map[watermark.GenerationID]*orderCursor),
	}
}

// add consumes the next record of rb, which is already decoded in rb.rec. The record is delivered to a handler
// once all records that it must wait for have arrived.
func (a *assembler) add(rb *receivedBatch) {
	// A lane is a finer hash bucket within a slot, and different lanes are handled concurrently. An assembling role uses no
	// lanes, whatever the peer sent.
	rb.rec.Lane = 0
	if a.Order {
		rb.rec.Keyed, rb.rec.Slot = true, 0 // a single slot makes the records run one at a time
		if a.tryDeliverDirect(rb) {
			return
		}
	}
	a.current = groupPart{rec: rb.rec, tracker: rb.take(), received: rb}
	p := &a.current
	if p.tracker.IsOrphan() { // the sender has since given the record to another node
		return
	}
	rb.refs.Add(1)
	if a.Order {
		p.elems = seqpath.Path(p.rec.SequencePath).Elements() // SequencePath is the sequence path
		a.addToOrder(p)
		return
	}
	a.addToMerge(p)
}

// findOrCreateGroup returns the group with the given ID.
func (a *assembler) findOrCreateGroup(id groupID) *assemblyGroup {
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
		group = &assemblyGroup{slabs: &a.budget.slabs} // slabs is the pool from which ack trackers are allocated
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
func (a *assembler) evictAckedGroups() {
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
func (a *assembler) mayHaveLostMark(id watermark.GenerationID) bool {
	return a.lowWater.Find(id) == nil && len(a.lowWater[id.Source]) == watermark.MaxMarksPerSource
}

// deliverIfComplete delivers a group that has all its parts. In an ordered role, the group also waits for all earlier
// source records.
func (a *assembler) deliverIfComplete(id groupID, group *assemblyGroup) {
	switch {
	case !group.isComplete():
	case !a.Order:
		a.completeFork(group, nil)
	case id.seq < a.cursors[id.GenerationID].nextSeq: // a redelivery
		a.deliverGroup(id, group)
	default:
		a.deliverReady(a.cursors[id.GenerationID])
	}
}

// deliverPart delivers a single record, which keeps its own ack tracker.
func (a *assembler) deliverPart(p *groupPart) {
	if a.out.canDeliverNow(&p.rec) {
		a.out.deliverNow(&p.rec, p.tracker, p.received, nil)
		return
	}
	a.out.queueForHandler(queuedRecord{rec: p.rec, tracker: p.tracker, received: p.received})
}

// recordLowWater stores a low-water mark, and reports whether it is new. It also discards waiting records whose
// source records are acked.
func (a *assembler) recordLowWater(m wire.LowWater, now time.Time) bool {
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

// dropAll discards all waiting records without acking them.
func (a *assembler) dropAll() {
	clear(a.groups)
	clear(a.cursors)
	a.lastCursor, a.lastCursorWithRing, a.totalRingSize = nil, nil, 0
}

// dropOrphans discards waiting orphans, which are records whose ack nobody awaits any more. It drops those in the rings
// of an ordered role, and each group that consists only of orphans.
func (a *assembler) dropOrphans() {
	for _, cursor := range a.cursors {
		for i := 0; cursor.ringCount > 0 && i < len(cursor.ring); i++ {
			if p := &cursor.ring[i]; p.tracker != nil && p.tracker.IsOrphan() {
				p.release()
				*p = groupPart{}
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
