package sinkhandler

import (
	"bytes"
	"context"

	"weir/stream"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/handlercall"
)

// stepSink is the Sink through which a built-in stateful step, such as an aggregate, receives its input
// (internal/state/operator). Other sinks reject bad lines through the error of Write, after which the record may be
// written again. A step cannot do that, because the record's other lines have already changed its state, and must not
// be applied twice. It reports bad lines through Failed instead.
type stepSink interface {
	// Prepare is called before each Write. locations says where each record starts in the tap's input. hasDeadLetterStore
	// says whether dead letters can be stored anywhere.
	Prepare(locations []string, hasDeadLetterStore bool)
	// Failed returns the lines of a written record that must become dead letters.
	Failed(stream.ID) (stream.FailedLines, error)
	// HoldsAcks reports whether the step withholds the acks of records until its resulting output is acked.
	HoldsAcks() bool
	// AfterOutput calls ack once all output so far is acked.
	AfterOutput(ack func())
	// AskFlush asks the step to have its output acked soon, because an upstream role is waiting for the withheld acks.
	AskFlush()
}

// prepareStep calls stepSink.Prepare for the records with the given indices, which are written next.
func (h *Handler) prepareStep(b *handlercall.Batch, indices []int) {
	locations := make([]string, len(indices))
	for k, i := range indices {
		// Routing by key can split a block, which invalidates its location, so the accessor Batch.At returns "" on every keyed
		// edge. A step, however, receives its input in order, over an edge that counts as keyed but splits no block. The location
		// is therefore valid, and is read directly.
		locations[k] = b.Emitter(i).Location
	}
	h.step.Prepare(locations, b.Role().DeadLetters.HasDestination())
}

// finishStep runs after a batch has been written. It turns the failed lines into dead letters, and withholds the batch's
// acks if the step requires that. It does so even for redelivered records that were not written again, because their
// dead letters and output may have been lost the first time.
func (h *Handler) finishStep(ctx context.Context, b *handlercall.Batch) error {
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
	trackers := b.HoldAcks()        // until the step's output is acked
	slabs := &b.Role().Budget.Slabs // the pool to which the trackers' memory returns
	h.step.AfterOutput(func() {
		acks := acktrack.Releaser{Slabs: slabs}
		for _, t := range trackers {
			acks.Release(t)
		}
		acks.Flush()
	})
	return nil
}

// countNonBlankLines counts the lines that are not blank. A step skips blank lines, so its statistics must not count
// them as written.
func countNonBlankLines(body []byte) (n uint64) {
	for line := range bytes.Lines(body) {
		if len(bytes.TrimSpace(line)) > 0 {
			n++
		}
	}
	return n
}
