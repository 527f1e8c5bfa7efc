package stream

import (
	"fmt"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/stream/internal/link"
	"weir/stream/wire"
)

// An endpoint's Retry-After pauses its role on all nodes. These have no links to each other, so the node that got the
// response sends a PAUSE frame to its senders, and each sender passes it on to the other receivers of its edge. The frame is
// only a hint: a node that misses it gets a Retry-After of its own.

// maxRelayedPause limits how long one node can pause the others, whose endpoints may be different servers.
const maxRelayedPause = breaker.DefaultTimeout

// pauseMechanism exchanges the PAUSE frames.
var pauseMechanism = link.Mechanism[*Sender, *Receiver]{
	AtSender: func(s *Sender) link.Attachment {
		s.pause.sender = s
		return &s.pause
	},
	AtReceiver: func(r *Receiver) link.Attachment {
		r.pause.receiver = r
		return &r.pause
	},
}

// A pauseEnd is the end of a pause. It is safe for concurrent use.
type pauseEnd struct{ at atomic.Pointer[time.Time] }

// extend moves the end to until, unless it is later already.
func (p *pauseEnd) extend(until time.Time) {
	for {
		if old := p.at.Load(); old != nil && old.After(until) || p.at.CompareAndSwap(old, &until) {
			return
		}
	}
}

func (*pauseEnd) Handles(t wire.Type) bool { return t == wire.TypePause }

// AppendFrames appends a PAUSE frame if the pause is not over, and clears it.
func (p *pauseEnd) AppendFrames(frames []byte) []byte {
	if until := p.at.Swap(nil); until != nil && time.Now().Before(*until) {
		return wire.AppendPause(frames, time.Until(*until))
	}
	return frames
}

// pauseRelay implements breaker.PauseRelay for an inlet.
type pauseRelay struct{ inlet *Inlet }

// Announce acquires Inlet.mu.
func (p pauseRelay) Announce(until time.Time) {
	p.inlet.mu.Lock()
	defer p.inlet.mu.Unlock()
	for _, r := range p.inlet.links {
		r.pause.extend(until)
		wait.Notify(r.wakeWriter)
	}
}

func (p pauseRelay) PausedUntil() time.Time {
	if until := p.inlet.relayedPause.at.Load(); until != nil {
		return *until
	}
	return time.Time{}
}

// pauseSender has the pause that a sender has yet to pass on to its receiver.
type pauseSender struct {
	pauseEnd
	sender *Sender
}

// HandleFrame passes a PAUSE frame on to the other links of the edge.
func (p *pauseSender) HandleFrame(_ wire.Type, body []byte) error {
	pause, err := wire.ParsePause(body)
	if err != nil {
		return fmt.Errorf("pause: %w", err)
	}
	s := p.sender
	s.outlet.mu.Lock()
	defer s.outlet.mu.Unlock()
	for _, other := range s.edge.senders {
		if other != s {
			other.pause.extend(time.Now().Add(pause))
			wait.Notify(other.wakeWriter)
		}
	}
	return nil
}

// pauseReceiver has the pause that a receiver has yet to announce to its sender.
type pauseReceiver struct {
	pauseEnd
	receiver *Receiver
}

// HandleFrame applies a PAUSE frame that a sender has passed on.
func (p *pauseReceiver) HandleFrame(_ wire.Type, body []byte) error {
	pause, err := wire.ParsePause(body)
	if err != nil {
		return fmt.Errorf("pause: %w", err)
	}
	p.receiver.inlet.relayedPause.extend(time.Now().Add(min(pause, maxRelayedPause)))
	return nil
}
