package stream

import (
	"cmp"
	"time"

	"weir/stream/internal/link"
)

// bulkHandler is implemented by a Handler that can work on all records of a batch concurrently, so that a large
// batch takes no longer than a single record. Such a handler gets large ("bulk") batches once its records have
// proved to be fast. Its method TakesGroups reports whether the handler accepts bulk batches. A handler that does at
// first may pause them later. The method is called with Inlet.mu held, and must not block.
type bulkHandler interface{ TakesGroups() bool }

const (
	// bulkBatchTarget sizes a bulk batch: it has as many records as the role completes in this time.
	bulkBatchTarget = 2 * time.Millisecond
	// minFastRecordsForBulk is how many consecutive records must each have taken less than maxBulkLatency before bulk
	// batches start. One slow record would delay its entire batch.
	minFastRecordsForBulk = 2048
	maxBulkLatency        = 200 * time.Millisecond
	// maxIdleBulkLoops limits the idle handler loops, the goroutines that call the handler, which retain the large buffers of
	// a bulk batch. Until bulk batches start, a role runs one loop for each concurrent record. Without a limit, each of these
	// many loops would sooner or later get a bulk batch, and keep its buffers. Four bulk batches fill the role's capacity,
	// and the limit is twice that.
	maxIdleBulkLoops = 8
)

// handlerPool does the accounting for an inlet's handler loops, the goroutines that call its handler. It counts the
// loops and their records, and estimates the handler's speed. From that it derives the size of the next batch, and
// whether another loop is worthwhile. It starts no goroutines and reads no clock. Protected by Inlet.mu.
type handlerPool struct {
	cfg   *InletConfig
	meter *utilizationMeter

	loops int // excluding those counted in stuck and heldFailures
	idle  int // loops that have no records
	stuck int // loops whose handler has missed its deadline
	// heldFailures counts the loops whose record has failed its last attempt. They hold that failure back until it is known
	// whether the record or this node is at fault. Their records are not in busyRecords.
	heldFailures         int
	busyRecords          int           // records that are in handlers
	handled              uint64        // total records handled
	bytes                uint64        // total bytes passed to handlers
	serviceTime          time.Duration // smoothed handler time per record
	lastBatchTime        time.Duration // how long the handler took for the last batch; 0 before the first
	outputBytesPerRecord int64         // smoothed; measured only upstream of a merge or an ordered role

	bulk               bool          // the handler is a bulkHandler
	consecutiveFast    int           // consecutive records that took less than maxBulkLatency
	completionInterval time.Duration // smoothed time between the completion of two records
}

// maxLoops returns the maximum number of working handler loops. Up to the same number of stuck loops may exist besides.
func (p *handlerPool) maxLoops() int {
	if p.cfg.Serial { // Serial is set for a sink, which gets one batch at a time
		return 1
	}
	return cmp.Or(p.cfg.HandlerLoops, p.cfg.Capacity)
}

// hasSpareLoop reports whether a loop is idle, or another one may be started.
func (p *handlerPool) hasSpareLoop() bool {
	return p.idle > 0 || p.loops < p.maxLoops() && p.loops+p.stuck < 2*p.maxLoops()
}

// removeSurplusLoop reports whether an idle loop must exit to free its buffers, and if so, removes it from the counts.
// largestBatch is the most records that the loop has had in one batch.
func (p *handlerPool) removeSurplusLoop(largestBatch int) bool {
	if !p.bulk || largestBatch <= 1 || p.idle <= maxIdleBulkLoops {
		return false
	}
	p.loops--
	p.idle--
	return true
}

// justifiesLoop reports whether the given number of queued records justifies another handler loop. They do if they would
// take longer than one batch should (targetBatchTime), or if there is no loop or no measurement yet.
func (p *handlerPool) justifiesLoop(records int) bool {
	return records > 0 && (p.loops == 0 || p.lastBatchTime == 0 || time.Duration(records)*p.serviceTime > targetBatchTime)
}

// batchLimits returns the maximum size of the next batch. It aims at the number of records that the handler processes
// in targetBatchTime, and never exceeds maxRecords, except for a sink.
func (p *handlerPool) batchLimits(maxRecords int) (records, bytes int) {
	records, bytes = cmp.Or(p.cfg.BatchRecords, maxSinkWriteRecords), cmp.Or(p.cfg.BatchBytes, maxSinkWriteBytes)
	if p.cfg.Serial {
		return records, bytes
	}
	n, target := maxBatchRecords, targetBatchTime
	// HandlerLoops fixes the number of loops. No extra loop can then work during the gap between two batches, so batches
	// are longer to make such gaps rare.
	if p.cfg.HandlerLoops > 0 {
		target = targetFixedLoopBatchTime
	}
	if p.serviceTime > 0 {
		n = int(target / p.serviceTime)
	} else if p.lastBatchTime == 0 {
		n = 1 // no measurement yet
	}
	if p.bulk && p.consecutiveFast >= minFastRecordsForBulk && !p.isBulkPaused() {
		n = max(n, min(int(bulkBatchTarget/max(p.completionInterval, 1)), p.cfg.Capacity/4)) // the other three quarters keep the handler busy
	}
	return min(max(n, 1), records, maxBatchRecords, p.cfg.Capacity-p.busyRecords, maxRecords), bytes
}

func (p *handlerPool) isBulkPaused() bool {
	h, ok := p.cfg.Handler.(bulkHandler)
	return ok && !h.TakesGroups()
}

// recordServiceTime updates the estimate of the handler's time per record. handled excludes the records that the handler
// failed or nacked. A failure may take no time, and would then cause one loop to get a large batch while others are idle.
func (p *handlerPool) recordServiceTime(handled int, took time.Duration) {
	if handled == 0 {
		return
	}
	p.handled += uint64(handled)
	p.lastBatchTime = took
	if p.bulk {
		p.completionInterval += (took/time.Duration(max(p.busyRecords, handled)) - p.completionInterval) / 16
		if p.consecutiveFast = min(p.consecutiveFast+handled, minFastRecordsForBulk); took >= maxBulkLatency {
			p.consecutiveFast = 0
		}
	}
	perRecord := took / time.Duration(handled)
	p.serviceTime += (perRecord - p.serviceTime) / 4
	if perRecord > p.serviceTime { // adopt a slowdown immediately
		p.serviceTime = perRecord
	}
}

// recordOutputSize updates the estimate of the memory that the outputs of one record need. Upstream of a merge
// or an ordered role, they are all held until the handler returns.
func (p *handlerPool) recordOutputSize(handled int, bytes int64) {
	if handled > 0 {
		perRecord := bytes / int64(handled)
		p.outputBytesPerRecord = max(perRecord, p.outputBytesPerRecord+(perRecord-p.outputBytesPerRecord)/4)
	}
}

// usefulCredit returns the most credit that the role can make use of: the number of records that its handlers process
// in link.MaxCreditDuration.
//
// The result is 0 until a record has been handled successfully. A sink takes everything available at once, so its need
// is unknown. It gets link.MaxWANCredit, the highest credit that any role can have.
//
// Upstream of a merge or an ordered role, the credit is also limited to the records whose outputs fit into memory.
// Backpressure on the tap would come too late once memory is full, because records that already have credit still arrive.
func (p *handlerPool) usefulCredit() uint64 {
	switch {
	case p.cfg.Serial:
		return link.MaxWANCredit
	case p.handled == 0:
		return 0
	}
	n := uint64(p.maxLoops()) * uint64(link.MaxCreditDuration) / uint64(max(p.serviceTime, 1))
	if p.outputBytesPerRecord > 0 {
		n = min(n, uint64(p.cfg.Budget.limit/p.outputBytesPerRecord))
	}
	return n
}

// updateMeter reports the role's utilization to the meter, as the larger of the fraction of busy loops and the fraction
// of used capacity.
func (p *handlerPool) updateMeter(now time.Time) {
	loops := p.loops - p.idle
	fraction := float64(loops) / float64(p.maxLoops())
	if !p.cfg.Serial {
		fraction = max(fraction, float64(p.busyRecords)/float64(p.cfg.Capacity))
	}
	p.meter.setWorking(now, min(loops, p.meter.handlers), min(fraction, 1))
}
