package stream

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
)

// stepSink is the Sink through which a built-in stateful step, such as an aggregate, receives its input
// (internal/state/operator). Unlike other sinks, it cannot reject lines through the error of Write, because the other
// lines of the record have already changed its state and must not be written again.
type stepSink interface {
	// Prepare is called before each Write. locations says where each record starts in the tap's input, as given by the
	// header HeaderAt. hasDeadLetterStore says whether dead letters can be stored anywhere.
	Prepare(locations []string, hasDeadLetterStore bool)
	// Failed returns the lines of a written record that must become dead letters.
	Failed(ID) (FailedLines, error)
	// HoldsAcks reports whether the step withholds the acks of records until its resulting output is acked.
	HoldsAcks() bool
	// AfterOutput calls ack once all output so far is acked.
	AfterOutput(ack func())
	// AskFlush reports that an upstream role is waiting for the withheld acks.
	AskFlush()
}

// prepareStep calls stepSink.Prepare for the records with the given indices, which are written next.
func (h *SinkHandler) prepareStep(b *Batch, indices []int) {
	locations := make([]string, len(indices))
	for k, i := range indices {
		// Read the location directly. The accessor Batch.At returns "" on every keyed edge, because routing by key can split a
		// block and so invalidate its location. But the edge into an ordered role is keyed without splitting any block.
		locations[k] = b.emitters[i].inputLocation
	}
	h.step.Prepare(locations, b.inlet.deadLetters.hasDestination())
}

// finishStep runs after a batch has been written. It turns the failed lines into dead letters, and withholds the batch's
// acks if the step requires that. It does so even for redelivered records that were not written again, because their
// dead letters and output may have been lost the first time.
func (h *SinkHandler) finishStep(ctx context.Context, b *Batch) error {
	for i := range b.Records {
		lines, err := h.step.Failed(b.Records[i].ID)
		if err != nil {
			return err
		}
		for _, l := range lines {
			// Turn the line into a dead letter.
			if b.PoisonLine(ctx, i, l) != nil {
				break // the record has been nacked
			}
		}
	}
	if !h.step.HoldsAcks() {
		return nil
	}
	// A record is acked when the reference count of its tracker drops to zero. Take an extra reference on each, and release
	// it once the step's output is acked.
	trackers := slices.Clone(b.trackers)
	for _, t := range trackers {
		atomic.AddInt32(&t.refs, 1)
	}
	slabs := &b.inlet.cfg.Budget.slabs // the pool to which the trackers' memory returns
	h.step.AfterOutput(func() {
		acks := ackBatch{slabs: slabs}
		for _, t := range trackers {
			acks.release(t)
		}
		acks.flush()
	})
	return nil
}

// countNonBlankLines counts the lines that are not blank. A step skips blank lines, so they must not count as its
// successes.
func countNonBlankLines(body []byte) (n uint64) {
	for line := range bytes.Lines(body) {
		if len(bytes.TrimSpace(line)) > 0 {
			n++
		}
	}
	return n
}
