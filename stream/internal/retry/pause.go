package retry

import (
	"sync/atomic"
	"time"

	"weir/stream/wire"
)

// A PauseEnd is the end of a pause that an endpoint has requested, and what both ends of a link do alike with PAUSE frames.
// It is safe for concurrent use.
type PauseEnd struct{ at atomic.Pointer[time.Time] }

// Extend moves the end to until, unless it is later already.
func (p *PauseEnd) Extend(until time.Time) {
	for {
		if old := p.at.Load(); old != nil && old.After(until) || p.at.CompareAndSwap(old, &until) {
			return
		}
	}
}

// Until returns the end, or the zero time if there is none.
func (p *PauseEnd) Until() time.Time {
	if until := p.at.Load(); until != nil {
		return *until
	}
	return time.Time{}
}

// Handles reports whether t is the type of a PAUSE frame.
func (*PauseEnd) Handles(t wire.Type) bool { return t == wire.TypePause }

// AppendFrames appends a PAUSE frame if the pause is not over, and clears it.
func (p *PauseEnd) AppendFrames(frames []byte) []byte {
	if until := p.at.Swap(nil); until != nil && time.Now().Before(*until) {
		return wire.AppendPause(frames, time.Until(*until))
	}
	return frames
}
