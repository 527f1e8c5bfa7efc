package stream

import (
	"context"

	"github.com/zeebo/xxh3"

	"weir/internal/linelimit"
)

// next returns the next record of the reader, or errStopped if the tap's quota has no room for it. Such a record gets no number.
func (s *Source) next(reading context.Context) (Out, Position, error) {
	if s.quota == nil {
		return s.cfg.Reader.Next(reading)
	}
	seq := s.roots.next // Only this goroutine changes it.
	out, position, err := s.cfg.Reader.Next(s.quota.Reading(reading, seq))
	switch {
	case ExitCode(err) == 65 && s.quota.Full(): // The bad line is the next run's.
	case err != nil, s.hasReceipt(seq, out.Body):
		return out, position, err
	}
	verdict, err := s.quota.Take(int64(out.lines()))
	switch verdict {
	case linelimit.Send:
		return out, position, err
	case linelimit.Stop:
		<-reading.Done()
	}
	return Out{}, nil, errStopped
}

// hasReceipt reports whether an earlier run has had a record acked.
func (s *Source) hasReceipt(seq uint64, body []byte) bool {
	if s.receipts == nil {
		return false
	}
	_, acked := s.receipts.of(seq, xxh3.Hash(body))
	return acked
}
