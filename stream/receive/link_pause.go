package receive

import (
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/stream/internal/retry"
	"weir/stream/wire"
)

// An endpoint's Retry-After pauses its role on all nodes. These have no links to each other, so the node that got the
// response sends a PAUSE frame to its senders, and each sender passes it on to the other receivers of its edge. The frame is
// only a hint: a node that misses it gets a Retry-After of its own.

// maxRelayedPause limits how long one node can pause the others, whose endpoints may be different servers.
const maxRelayedPause = breaker.DefaultTimeout

// pauseRelay implements breaker.PauseRelay for an inlet.
type pauseRelay struct{ inlet *Inlet }

// Announce acquires Inlet.mu.
func (p pauseRelay) Announce(until time.Time) {
	p.inlet.mu.Lock()
	defer p.inlet.mu.Unlock()
	for _, r := range p.inlet.links {
		r.pause.Extend(until)
		wait.Notify(r.wakeWriter)
	}
}

func (p pauseRelay) PausedUntil() time.Time {
	return p.inlet.relayedPause.Until()
}

// pauseReceiver has the pause that a receiver has yet to announce to its sender.
type pauseReceiver struct {
	retry.PauseEnd
	receiver *Receiver
}

// HandleFrame applies a PAUSE frame that a sender has passed on.
func (p *pauseReceiver) HandleFrame(_ wire.Type, body []byte) error {
	pause, err := wire.ParsePause(body)
	if err != nil {
		return fmt.Errorf("pause: %w", err)
	}
	p.receiver.inlet.relayedPause.Extend(time.Now().Add(min(pause, maxRelayedPause)))
	return nil
}
