package receive

import (
	"fmt"
	"sync/atomic"

	"weir/stream/internal/link"
	"weir/stream/wire"
)

// cancelReceiver has the records of a link whose acks the sender no longer awaits, which it lists in CANCEL frames. Such a
// record is an orphan. At a merge or an ordered role, it could wait for records that will never arrive, so it is dropped.
type cancelReceiver struct {
	link.ReceiveOnly
	receiver *Receiver
	seqs     atomic.Pointer[link.RangeSet] // may be nil
}

func (*cancelReceiver) Handles(t wire.Type) bool { return t == wire.TypeCancel }

func (c *cancelReceiver) HandleFrame(_ wire.Type, body []byte) error {
	frame, err := wire.ParseCancel(body)
	if err != nil {
		return fmt.Errorf("cancel: %w", err)
	}
	c.receiver.inlet.mu.Lock()
	defer c.receiver.inlet.mu.Unlock()
	if !c.receiver.closed {
		c.set(frame.Seqs)
	}
	return nil
}

// set replaces the cancelled records. The caller must hold Inlet.mu.
func (c *cancelReceiver) set(seqs link.RangeSet) {
	c.seqs.Store(&seqs)
	if assembly := c.receiver.inlet.assembly; assembly != nil {
		assembly.DropOrphans()
	}
}
