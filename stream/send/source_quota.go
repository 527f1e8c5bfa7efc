package send

import (
	"context"

	"github.com/zeebo/xxh3"

	"weir/internal/record/linelimit"
	"weir/stream"
)

// nextWithinQuota reads the next record, and counts its lines against the tap's quota. The quota is the number of lines
// that the flag --limit allows the tap to read in this run, over all its partitions. If the record does not fit,
// nextWithinQuota returns errStopped, and the record gets no sequence number. s.quota must not be nil.
func (s *Source) nextWithinQuota(readCtx context.Context) (stream.Out, stream.Position, error) {
	seq := s.window.Next // no lock needed: only this goroutine changes it
	var out stream.Out
	// quota.Reading returns a context that tells the reader how many lines the record may have at most.
	position, err := s.readMarked(s.quota.Reading(readCtx, seq), &out)
	switch {
	// The reader found bad input (exit code 65), but only beyond the limit. Ignore the error: Take below finds the quota
	// used up and stops the reading, and the next run gets the error when it reads that input.
	case stream.ExitCode(err) == 65 && s.quota.Full():
	// Return any other error. Also return a record for which an earlier run left an ack receipt, without counting its
	// lines, because it will not be sent again.
	case err != nil, s.hasReceipt(seq, out.Body):
		return out, position, err
	}
	decision, err := s.quota.Take(int64(out.LineCount())) // reserve the record's lines
	switch decision {
	case linelimit.Send:
		return out, position, err
	case linelimit.Stop: // the limit is reached; wait until the tap is stopped, which cancels readCtx
		<-readCtx.Done()
	}
	// The limit is reached, or another partition has used part of the quota so that the block no longer fits. In the second
	// case the partition is opened again, and its new source reads a shorter block.
	return stream.Out{}, nil, errStopped
}

// hasReceipt reports whether an earlier run left an ack receipt for the record.
func (s *Source) hasReceipt(seq uint64, body []byte) bool {
	if s.receipts == nil {
		return false
	}
	_, acked := s.receipts.Lookup(seq, xxh3.Hash(body))
	return acked
}
