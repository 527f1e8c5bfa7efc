// Package batching decides how much work a role does together: the records of a call, the number of concurrent calls,
// and how long a sink or a link waits for more.
package batching

import (
	"cmp"
	"time"

	"weir/stream/internal/link"
	"weir/stream/internal/meter"
)

// BulkHandler is implemented by a Handler that can work on all records of a batch concurrently, so that a large
// batch takes no longer than a single record. Such a handler gets large ("bulk") batches once its records have
// proved to be fast. Its method TakesGroups reports whether the handler accepts bulk batches. A handler that does at
// first may pause them later. The method is called with Inlet.mu held, and must not block.
type BulkHandler interface{ TakesGroups() bool }

// sequentialHandler is implemented by a BulkHandler that may know that its records only queue for a few processes. A
// finished record that waits for its batch then keeps no call from starting, so batches may be larger, and start sooner.
type sequentialHandler interface {
	IsSequential() bool
	// HasDefaultCapacity reports that no setting limits the role's records, so that quick ones may exceed Config.Capacity.
	HasDefaultCapacity() bool
}

const (
	// MaxRecords is the maximum number of records in one call of a handler.
	MaxRecords = 256
	// MaxSinkWriteRecords and MaxSinkWriteBytes limit one Write of a sink. They are large enough to amortize its fsync.
	MaxSinkWriteRecords = 4096
	MaxSinkWriteBytes   = 4 << 20
	// targetBatchTime is how long a handler should take for one batch. It is long enough to amortize the call, and
	// short enough that no record waits long for the rest of its batch.
	targetBatchTime = 50 * time.Microsecond
	// targetFixedLoopBatchTime replaces targetBatchTime for a role that calls its handler from a fixed number of goroutines.
	// Such a goroutine is idle between two batches for 0.1 ms, or for up to 10 ms on a busy machine, so longer batches waste
	// less time. On a busy machine, two roles with "mode: line" handled 1,700 records per second with a target of 20 ms, and
	// 4,000 with this one.
	targetFixedLoopBatchTime = 200 * time.Millisecond
	// bulkBatchTarget sizes a bulk batch: it has as many records as the role completes in this time.
	bulkBatchTarget = 2 * time.Millisecond
	// minFastRecordsForBulk is how many consecutive records must each have taken less than maxBulkLatency before bulk
	// batches start. One slow record would delay its entire batch.
	minFastRecordsForBulk = 2048
	maxBulkLatency        = 200 * time.Millisecond
	// These replace bulkBatchTarget and minFastRecordsForBulk for a sequentialHandler. Calls of a millisecond then share
	// their acks and the syncs of the output journal.
	sequentialBatchTarget       = 50 * time.Millisecond
	minFastRecordsForSequential = 64
	// sharedCallsBatchTarget replaces bulkBatchTarget for a role with Config.SharesCalls that completes a record at least every
	// maxSharedCallsInterval.
	sharedCallsBatchTarget = 10 * time.Millisecond
	maxSharedCallsInterval = 500 * time.Microsecond
	// maxQuickCallTime is the duration from which a call of a sequentialHandler is worth an ack of its own.
	maxQuickCallTime = 20 * time.Millisecond
	// concurrentBulkBatches fill a role's capacity. While one is replaced, the others keep the handler busy.
	concurrentBulkBatches = 4
	// maxBatchOutputBytes limits a batch by the buffers of its outputs, which wait in memory until all its records are handled.
	maxBatchOutputBytes = 1 << 20
	// maxIdleBulkLoops limits the idle handler loops, the goroutines that call the handler, which retain the large buffers of
	// a bulk batch. Until bulk batches start, a role runs one loop for each concurrent record. Without a limit, each of these
	// many loops would sooner or later get a bulk batch, and keep its buffers.
	maxIdleBulkLoops = 2 * concurrentBulkBatches
)

// Config has a role's settings. receive.InletConfig explains those without a comment.
type Config struct {
	Serial                   bool
	Capacity, HandlerLoops   int
	BatchRecords, BatchBytes int
	MemoryBytes              int64       // the node's budget
	Handler                  BulkHandler // nil for any other handler
	SharesCalls              bool        // the role has the key batch
}

// HandlerPool does the accounting for an inlet's handler loops, the goroutines that call its handler. It counts the
// loops and their records, and estimates the handler's speed. From that it derives the size of the next batch, and
// whether another loop is worthwhile. It starts no goroutines and reads no clock. Protected by Inlet.mu.
type HandlerPool struct {
	Config Config
	Meter  *meter.Utilization

	Loops int // excluding those counted in Stuck and HeldFailures
	Idle  int // loops that have no records
	Stuck int // loops whose handler has missed its deadline
	// HeldFailures counts the loops whose record has failed its last attempt. They hold that failure back until it is known
	// whether the record or this node is at fault. Their records are not in BusyRecords.
	HeldFailures         int
	BusyRecords          int           // records that are in handlers
	Handled              uint64        // total records handled
	Bytes                uint64        // total bytes passed to handlers
	ServiceTime          time.Duration // smoothed handler time per record
	LastBatchTime        time.Duration // how long the handler took for the last batch; 0 before the first
	OutputBytesPerRecord int64         // smoothed; measured only upstream of a merge or an ordered role

	packedBytesPerRecord int64 // of the outputs with buffers; smoothed

	Bulk               bool          // the handler is a BulkHandler
	consecutiveFast    int           // consecutive records that took less than maxBulkLatency
	completionInterval time.Duration // smoothed time between the completion of two records
}

// MaxLoops returns the maximum number of working handler loops. Up to the same number of stuck loops may exist besides.
func (p *HandlerPool) MaxLoops() int {
	if p.Config.Serial { // Serial is set for a sink, which gets one batch at a time
		return 1
	}
	return cmp.Or(p.Config.HandlerLoops, p.Config.Capacity)
}

// HasSpareLoop reports whether a loop is idle, or another one may be started.
func (p *HandlerPool) HasSpareLoop() bool {
	return p.Idle > 0 || p.Loops < p.MaxLoops() && p.Loops+p.Stuck < 2*p.MaxLoops()
}

// RemoveSurplusLoop reports whether an idle loop must exit to free its buffers, and if so, removes it from the counts.
// largestBatch is the most records that the loop has had in one batch.
func (p *HandlerPool) RemoveSurplusLoop(largestBatch int) bool {
	if !p.Bulk || largestBatch <= 1 || p.Idle <= maxIdleBulkLoops {
		return false
	}
	p.Loops--
	p.Idle--
	return true
}

// JustifiesLoop reports whether the given number of queued records justifies another handler loop. They do if they would
// take longer than one batch should (targetBatchTime), or if there is no loop or no measurement yet.
func (p *HandlerPool) JustifiesLoop(records int) bool {
	return records > 0 && (p.Loops == 0 || p.LastBatchTime == 0 || time.Duration(records)*p.ServiceTime > targetBatchTime)
}

// BatchLimits returns the maximum size of the next batch. It aims at the number of records that the handler processes
// in targetBatchTime, and never exceeds maxRecords, except for a sink.
func (p *HandlerPool) BatchLimits(maxRecords int) (records, bytes int) {
	records, bytes = cmp.Or(p.Config.BatchRecords, MaxSinkWriteRecords), cmp.Or(p.Config.BatchBytes, MaxSinkWriteBytes)
	if p.Config.Serial {
		return records, bytes
	}
	n, target := MaxRecords, targetBatchTime
	// HandlerLoops fixes the number of loops. No extra loop can then work during the gap between two batches, so batches
	// are longer to make such gaps rare.
	if p.Config.HandlerLoops > 0 {
		target = targetFixedLoopBatchTime
	}
	if p.ServiceTime > 0 {
		n = int(target / p.ServiceTime)
	} else if p.LastBatchTime == 0 {
		n = 1 // no measurement yet
	}
	bulkRecords, capacity := p.bulkLimits()
	// The handler may have ceased to be sequential since CanStartBatch, and the capacity may have shrunk with that.
	return min(max(min(n, p.maxRecordsByOutput()), bulkRecords), records, MaxRecords, max(capacity-p.BusyRecords, 1), maxRecords), bytes
}

// bulkLimits returns the size of a bulk batch, which is 1 while the handler gets none, and the role's current capacity.
func (p *HandlerPool) bulkLimits() (records, capacity int) {
	target, minFastRecords := bulkBatchTarget, minFastRecordsForBulk
	isSequential := p.isSequential()
	if isSequential {
		target, minFastRecords = sequentialBatchTarget, minFastRecordsForSequential
	} else if p.hasQuickSharedCalls() {
		target, minFastRecords = sharedCallsBatchTarget, minFastRecordsForSequential
	}
	if !p.Bulk || p.consecutiveFast < minFastRecords || p.isBulkPaused() {
		return 1, p.Config.Capacity
	}
	records, capacity = min(int(target/max(p.completionInterval, 1)), p.maxRecordsByOutput()), p.Config.Capacity
	if isSequential && p.Config.Handler.(sequentialHandler).HasDefaultCapacity() {
		capacity = max(capacity, concurrentBulkBatches*records)
	}
	return max(min(records, capacity/concurrentBulkBatches), 1), capacity
}

// maxRecordsByOutput returns how many records of a batch have outputs of at most maxBatchOutputBytes.
func (p *HandlerPool) maxRecordsByOutput() int {
	return int(max(min(maxBatchOutputBytes/max(p.packedBytesPerRecord, 1), MaxRecords), 1))
}

// RecordPackedOutput updates the estimate of the size of a record's outputs with buffers.
func (p *HandlerPool) RecordPackedOutput(handled int, bytes int64) {
	if handled > 0 {
		p.packedBytesPerRecord = smoothedPeak(p.packedBytesPerRecord, bytes/int64(handled))
	}
}

// smoothedPeak returns an estimate that follows a rise immediately, and a fall slowly.
func smoothedPeak(estimate, sample int64) int64 { return max(sample, estimate+(sample-estimate)/4) }

// CanStartBatch reports whether the capacity allows another batch. A sequential handler waits until a complete bulk batch
// fits. Each finished batch would otherwise be replaced by one of its own size, and batches would never grow.
func (p *HandlerPool) CanStartBatch() bool {
	if p.isSequential() {
		records, capacity := p.bulkLimits()
		return p.BusyRecords+records <= capacity
	}
	return p.Config.Serial || p.BusyRecords < p.Config.Capacity
}

// SequentialBatchRecords returns the size of a sequential handler's bulk batches, or 0 if there are none.
func (p *HandlerPool) SequentialBatchRecords() int {
	if records, _ := p.bulkLimits(); records > 1 && p.isSequential() {
		return records
	}
	return 0
}

// HasBulkBatches reports whether the handler currently gets bulk batches.
func (p *HandlerPool) HasBulkBatches() bool {
	records, _ := p.bulkLimits()
	return records > 1
}

// isSequential reports whether the handler's records only queue for a few processes.
func (p *HandlerPool) isSequential() bool {
	h, ok := p.Config.Handler.(sequentialHandler)
	return ok && h.IsSequential()
}

// hasQuickSharedCalls reports whether the role has the key batch, and completes so many records that their overhead matters. Its
// records wait for each other in any case, so their latency says nothing about any one of them.
func (p *HandlerPool) hasQuickSharedCalls() bool {
	return p.Config.SharesCalls && p.completionInterval < maxSharedCallsInterval
}

func (p *HandlerPool) isBulkPaused() bool {
	return p.Config.Handler != nil && !p.Config.Handler.TakesGroups()
}

// RecordServiceTime updates the estimate of the handler's time per record. handled excludes the records that the handler
// failed or nacked. A failure may take no time, and would then cause one loop to get a large batch while others are idle.
func (p *HandlerPool) RecordServiceTime(handled int, took time.Duration) {
	if handled == 0 {
		return
	}
	p.Handled += uint64(handled)
	p.LastBatchTime = took
	if p.Bulk {
		interval := took / time.Duration(max(p.BusyRecords, handled))
		p.completionInterval += (interval - p.completionInterval) / 16
		p.consecutiveFast = min(p.consecutiveFast+handled, minFastRecordsForBulk)
		// The latency of a sequential handler is mostly time in its queue, so what counts is the time of one call.
		hasQuickCalls := p.isSequential() && interval*time.Duration(p.Meter.Handlers) < maxQuickCallTime
		if took >= maxBulkLatency && !hasQuickCalls && !p.hasQuickSharedCalls() {
			p.consecutiveFast = 0
		}
	}
	perRecord := took / time.Duration(handled)
	p.ServiceTime += (perRecord - p.ServiceTime) / 4
	if perRecord > p.ServiceTime { // adopt a slowdown immediately
		p.ServiceTime = perRecord
	}
}

// RecordOutputSize updates the estimate of the memory that the outputs of one record need. Upstream of a merge
// or an ordered role, they are all held until the handler returns.
func (p *HandlerPool) RecordOutputSize(handled int, bytes int64) {
	if handled > 0 {
		p.OutputBytesPerRecord = smoothedPeak(p.OutputBytesPerRecord, bytes/int64(handled))
	}
}

// UsefulCredit returns the most credit that the role can make use of: the number of records that its handlers process
// in link.MaxCreditDuration.
//
// The result is 0 until a record has been handled successfully. A sink takes everything available at once, so its need
// is unknown. It gets link.MaxWANCredit, the highest credit that any role can have.
//
// Upstream of a merge or an ordered role, the credit is also limited to the records whose outputs fit into memory.
// Backpressure on the tap would come too late once memory is full, because records that already have credit still arrive.
func (p *HandlerPool) UsefulCredit() uint64 {
	switch {
	case p.Config.Serial:
		return link.MaxWANCredit
	case p.Handled == 0:
		return 0
	}
	n := uint64(p.MaxLoops()) * uint64(link.MaxCreditDuration) / uint64(max(p.ServiceTime, 1))
	if p.OutputBytesPerRecord > 0 {
		n = min(n, uint64(p.Config.MemoryBytes/p.OutputBytesPerRecord))
	}
	return n
}

// UpdateMeter reports the role's utilization to the meter, as the larger of the fraction of busy loops and the fraction
// of used capacity. fullRecords is how many records keep all of the handler's processes busy, if that is less than the capacity.
func (p *HandlerPool) UpdateMeter(now time.Time, fullRecords int) {
	loops := p.Loops - p.Idle
	fraction := float64(loops) / float64(p.MaxLoops())
	if !p.Config.Serial {
		fraction = max(fraction, float64(p.BusyRecords)/float64(min(fullRecords, p.Config.Capacity)))
	}
	p.Meter.SetWorking(now, min(loops, p.Meter.Handlers), min(fraction, 1))
}
