package stream

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
)

// stepSink is the sink half of a built-in step with state (internal/state/operator). It cannot refuse lines by the error of Write,
// since the other lines of their record have had their effect, and must not be written again.
type stepSink interface {
	// Prepare precedes each Write. It gives the HeaderAt of each record, and says whether dead letters have a place.
	Prepare(at []string, letters bool)
	// Failed returns the lines of a written record that are dead letters.
	Failed(ID) (FailedLines, error)
	// HoldsAcks reports whether records are acked only when their output is.
	HoldsAcks() bool
	// AfterOutput calls ack when all output so far is acked.
	AfterOutput(ack func())
	// AskFlush says that a role upstream waits for the acks that are held.
	AskFlush()
}

// prepareStep tells the sink of a step about the records with these indices, which it gets next.
func (h *SinkHandler) prepareStep(b *Batch, fresh []int) {
	at := make([]string, len(fresh))
	for k, i := range fresh {
		at[k] = b.emitters[i].at // An order counts as a key, but it takes no block apart.
	}
	h.step.Prepare(at, b.in.letters.wanted())
}

// finishStep makes the dead letters of a batch, and holds its acks if the sink wants that. This includes
// duplicates, whose letters and output may not have arrived the first time.
func (h *SinkHandler) finishStep(ctx context.Context, b *Batch) error {
	for i := range b.Records {
		lines, err := h.step.Failed(b.Records[i].ID)
		if err != nil {
			return err
		}
		for _, l := range lines {
			if b.PoisonLine(ctx, i, l) != nil {
				break // The record is nacked.
			}
		}
	}
	if !h.step.HoldsAcks() {
		return nil
	}
	trees := slices.Clone(b.trees)
	for _, t := range trees {
		atomic.AddInt32(&t.left, 1)
	}
	slabs := &b.in.cfg.Budget.slabs
	h.step.AfterOutput(func() {
		acks := ackBatch{slabs: slabs}
		for _, t := range trees {
			acks.done(t)
		}
		acks.flush()
	})
	return nil
}

// filledLines counts the lines that are not blank. A step skips the others, so they must not count as its successes.
func filledLines(body []byte) (n uint64) {
	for line := range bytes.Lines(body) {
		if len(bytes.TrimSpace(line)) > 0 {
			n++
		}
	}
	return n
}
