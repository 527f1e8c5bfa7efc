package stream

import (
	"cmp"
	"time"
)

// groupTaker is a Handler that may work on all records of a batch at once. Then a batch of several takes no longer than one of them.
type groupTaker interface{ TakesGroups() bool }

const (
	// groupTarget is the time in which such a handler finishes as many records as it gets in one batch.
	groupTarget = 2 * time.Millisecond
	// groupAfter is how many records in a row must have taken less than groupLatency each. A slow one would hold up its whole batch.
	groupAfter   = 2048
	groupLatency = 200 * time.Millisecond
	// idleGroupsMax is how many idle loops may keep the buffers of a group: twice as many as fill the capacity. A role has a loop for
	// each record until groups begin, and these take turns, so that in time each would have such buffers.
	idleGroupsMax = 8
)

// pool counts the handler loops of an inlet and their records, and learns how fast the handler is. From that follow the size of a
// batch, and whether another loop is worth it. It starts no goroutine and reads no clock. The inlet's mu guards it.
type pool struct {
	cfg   *InletConfig
	meter *meter

	loops   int           // without those that are stuck
	idle    int           // those of the loops that have no records
	stuck   int           // loops whose handler made no progress for too long
	held    int           // Loops that hold a failure are not counted in loops, nor their records in busy.
	busy    int           // records that handlers have
	handled uint64        // records
	bytes   uint64        // that handlers got
	service time.Duration // smoothed time of a handler per record
	last    time.Duration // of the last batch
	made    int64         // smoothed bytes that the outputs of a record cost where roles ahead gather

	groups  bool          // The handler is a groupTaker.
	quick   int           // So many records in a row took less than groupLatency.
	spacing time.Duration // This is the smoothed time from one finished record to the next.
}

// most is how many handler loops there may be, besides as many that are stuck.
func (p *pool) most() int {
	if p.cfg.Serial {
		return 1
	}
	return cmp.Or(p.cfg.HandlerLoops, p.cfg.Capacity)
}

// spare reports whether a loop is idle, or another one may be started.
func (p *pool) spare() bool {
	return p.idle > 0 || p.loops < p.most() && p.loops+p.stuck < 2*p.most()
}

// removeSurplus takes an idle loop out of the counts if it must end, and reports that. Its largest batch had so many records.
func (p *pool) removeSurplus(largest int) bool {
	if !p.groups || largest <= 1 || p.idle <= idleGroupsMax {
		return false
	}
	p.loops--
	p.idle--
	return true
}

// worthLoop reports whether so many waiting records are worth another handler loop.
func (p *pool) worthLoop(records int) bool {
	return records > 0 && (p.loops == 0 || p.last == 0 || time.Duration(records)*p.service > handleTarget)
}

// portion is how much one batch may have: as much as the handler does in handleTarget, and the tokens of the rate allow.
func (p *pool) portion(tokens int) (records, bytes int) {
	records, bytes = cmp.Or(p.cfg.BatchRecords, sinkRecordsMax), cmp.Or(p.cfg.BatchBytes, sinkBytesMax)
	if p.cfg.Serial {
		return records, bytes
	}
	n, target := batchRecordsMax, handleTarget
	if p.cfg.HandlerLoops > 0 {
		target = burstTarget
	}
	if p.service > 0 {
		n = int(target / p.service)
	} else if p.last == 0 {
		n = 1 // nothing is known yet
	}
	if p.groups && p.quick >= groupAfter {
		n = max(n, min(int(groupTarget/max(p.spacing, 1)), p.cfg.Capacity/4)) // The other quarters keep the handler at work.
	}
	return min(max(n, 1), records, batchRecordsMax, p.cfg.Capacity-p.busy, tokens), bytes
}

// learn notes how long the handler takes for a record. Refused records do not count: a refusal may take no time, and then one
// handler loop would get a large batch, while the others stand idle.
func (p *pool) learn(handled int, took time.Duration) {
	if handled == 0 {
		return
	}
	p.handled += uint64(handled)
	p.last = took
	if p.groups {
		p.spacing += (took/time.Duration(max(p.busy, handled)) - p.spacing) / 16
		if p.quick = min(p.quick+handled, groupAfter); took >= groupLatency {
			p.quick = 0
		}
	}
	per := took / time.Duration(handled)
	p.service += (per - p.service) / 4
	if per > p.service { // slower than thought: believe it at once
		p.service = per
	}
}

// learnSize notes what the outputs of so many records cost where roles ahead gather.
func (p *pool) learnSize(handled int, bytes int64) {
	if handled > 0 {
		per := bytes / int64(handled)
		p.made = max(per, p.made+(per-p.made)/4)
	}
}

// ahead is how many records the handlers work off in creditAhead; 0 until they have handled some, since refusals are no
// work. For a sink it cannot be known, since that takes all there is at once. Where roles ahead gather, it is also no more records than
// the memory has room for the outputs of: what has credit still comes when the tap is stopped.
func (p *pool) ahead() uint64 {
	switch {
	case p.cfg.Serial:
		return creditFarMax
	case p.handled == 0:
		return 0
	}
	n := uint64(p.most()) * uint64(creditAhead) / uint64(max(p.service, 1))
	if p.made > 0 {
		n = min(n, uint64(p.cfg.Budget.max/p.made))
	}
	return n
}

// measure tells the meter how much of the role is at work: handler loops or records, whichever leaves less room.
func (p *pool) measure(now time.Time) {
	loops := p.loops - p.idle
	part := float64(loops) / float64(p.most())
	if !p.cfg.Serial {
		part = max(part, float64(p.busy)/float64(p.cfg.Capacity))
	}
	p.meter.set(now, min(loops, p.meter.handlers), min(part, 1))
}
