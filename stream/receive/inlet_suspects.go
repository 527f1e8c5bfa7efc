package receive

import (
	"fmt"
	"time"

	"weir/stream/internal/link"
	"weir/stream/wire"
)

// A record may be what crashed a node. Its sender then marks it as a suspect, and resends it with care, until it has either
// been handled or has crashed enough nodes to become a dead letter (stream/send/quarantine.go). The receiver makes sure that
// the sender knows which suspect a handler had when the node died. This file has the ordinary case, and
// inlet_suspects_exclusive.go and inlet_suspects_isolation.go have the others.

// takenAckTimeout is how long a handler loop waits for the TAKEN-ACK of a suspect before it closes the link.
// Heartbeats detect a dead link sooner, unless the link is no longer in the cluster's layout.
const takenAckTimeout = 3 * time.Second

// waitForTakenAck blocks a batch of suspects until their sender has confirmed that it knows they were taken. If this
// node dies afterward, the sender can be sure that a handler had them. waitForTakenAck reports false, and releases the
// batch, if the link closes first. The records then belong to another node.
func (in *Inlet) waitForTakenAck(b *handlerBatch) bool {
	// A merge or an ordered role does not wait for a TAKEN-ACK. It has sent a frame that tells the sender which suspect it
	// is about to handle, and only pauses so that this frame can leave the node.
	if in.assembly != nil {
		time.Sleep(isolationNoticeDelay)
		return true
	}
	last := b.Trackers[len(b.Trackers)-1]
	r := last.Slab.Owner.(linkOwner).Receiver // the owner of a record's ack tracker is the link on which it arrived
	timeout := time.AfterFunc(takenAckTimeout, func() { r.fail(fmt.Errorf("suspects were not cleared for %v", takenAckTimeout)) })
	defer timeout.Stop()
	in.mu.Lock()
	defer in.mu.Unlock()
	isConfirmed := func() bool { return r.suspects.confirmedBelow > last.Seq && !in.exclusive.awaitsConfirmation(r) }
	for !isConfirmed() && !r.closed && !in.closed {
		in.suspectsCond.Wait()
	}
	if isConfirmed() {
		return true
	}
	in.cfg.Hooks.Sometimes("a link ends before its suspect is cleared")
	b.ReleaseBuffers()
	in.pool.Idle++ // this goroutine is free for another batch
	in.releaseBatch(b)
	return false
}

// suspectReceiver receives the TAKEN-ACK and TRIAL frames of a link. Protected by Inlet.mu.
type suspectReceiver struct {
	link.ReceiveOnly // The receiver's TRIAL frames must stay in order with the ACKs, so they are queued there.

	receiver       *Receiver
	confirmedBelow uint64  // the sender knows that the records below this are taken
	exclusiveSeq   *uint64 // the latest record for which the sender has requested an exclusive run, or nil
}

func (*suspectReceiver) Handles(t wire.Type) bool {
	return t == wire.TypeTakenAck || t == wire.TypeTrial
}

func (sr *suspectReceiver) HandleFrame(t wire.Type, body []byte) error {
	if t == wire.TypeTrial {
		return sr.handleTrialFrame(body)
	}
	confirmation, err := wire.ParseTakenAck(body)
	if err != nil {
		return fmt.Errorf("taken-ack: %w", err)
	}
	r, below := sr.receiver, confirmation.Below
	r.inlet.mu.Lock()
	defer r.inlet.mu.Unlock()
	if below > r.link.TakenBelow() {
		return fmt.Errorf("taken-ack of records below %d where %d were taken: %w", below, r.link.TakenBelow(), wire.ErrBad)
	}
	sr.confirmedBelow = max(sr.confirmedBelow, below)
	r.inlet.suspectsCond.Broadcast()
	return nil
}
