package stream

import (
	"context"

	"weir/internal/linelimit"
)

// nextWithinQuota reads the next record, and charges its lines to the tap's quota, which limits how many lines a run
// reads. If the quota is exhausted, it returns errStopped, and the record gets no sequence number.
func (s *Source) nextWithinQuota(reading context.Context) (Out, Position, error) {
	if s.quota == nil {
		return s.cfg.Reader.Next(reading)
	}
	seq := s.window.next // no lock needed: only this goroutine changes it
	out, position, err := s.cfg.Reader.Next(s.quota.Reading(reading, seq))
	switch {
	case ExitCode(err) == 65 && s.quota.Full(): // bad input (exit code 65) beyond the limit is left to the next run
	case err != nil, s.hasReceipt(seq, out.Body):
		return out, position, err
	}
	decision, err := s.quota.Take(int64(out.lineCount()))
	switch decision {
	case linelimit.Send:
		return out, position, err
	case linelimit.Stop:
		<-reading.Done()
	}
	return Out{}, nil, errStopped
}
