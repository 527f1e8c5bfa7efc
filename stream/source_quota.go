package stream

import (
	"context"

	"weir/internal/linelimit"
)

// nextWithinQuota reads the next record, and charges its lines to the tap's quota, which limits how many lines a run
// reads. If the quota is exhausted, it returns errStopped, and the record gets no sequence number.
func (s *Source) nextWithinQuota(readCtx context.Context) (Out, Position, error) {
	if s.quota == nil {
		return s.cfg.Reader.Next(readCtx)
	}
	seq := s.window.next // no lock needed: only this goroutine changes it
	// The context tells the reader how many lines the record may have at most.
	out, position, err := s.cfg.Reader.Next(s.quota.Reading(readCtx, seq))
	switch {
	case ExitCode(err) == 65 && s.quota.Full(): // bad input (exit code 65) comes after the quota is used up: leave the error to the next run
	case err != nil, s.hasReceipt(seq, out.Body): // a record that an earlier run has acked is not sent, and uses no quota
		return out, position, err
	}
	decision, err := s.quota.Take(int64(out.lineCount())) // reserve the record's lines
	switch decision {
	case linelimit.Send:
		return out, position, err
	case linelimit.Stop: // the limit is reached, and the caller will end the reading
		<-readCtx.Done()
	}
	// The limit is reached, or another partition has used part of the quota so that the block no longer fits. In the second
	// case the partition is opened again, and its new source reads a shorter block.
	return Out{}, nil, errStopped
}
