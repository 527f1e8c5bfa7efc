package send

import (
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/stream/internal/retry"
	"weir/stream/wire"
)

// pauseSender has the pause that a sender has yet to pass on to its receiver. An endpoint's Retry-After pauses its role on all
// nodes. These have no links to each other, so their senders relay it in PAUSE frames.
type pauseSender struct {
	retry.PauseEnd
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
			other.pause.Extend(time.Now().Add(pause))
			wait.Notify(other.wakeWriter)
		}
	}
	return nil
}
