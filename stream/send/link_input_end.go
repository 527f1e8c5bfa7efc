package send

import (
	"slices"

	"weir/internal/base/wait"
	"weir/stream/internal/link"
	"weir/stream/wire"
)

// inputEndSender responds to INPUT-END frames, with which a role whose breaker is open asks whether it has tried all records
// that it will ever get. A tap knows that. Any other role asks its own senders.
// Protected by Outlet.mu.
type inputEndSender struct {
	sender                 *Sender
	isDue, expectsNoRecord bool
}

func (*inputEndSender) Handles(t wire.Type) bool { return t == wire.TypeInputEnd }

// HandleFrame schedules the response to an INPUT-END frame.
func (ie *inputEndSender) HandleFrame(wire.Type, []byte) error {
	o, isUpstreamTried := ie.sender.outlet, true
	if in := o.attachedInlet(); in != nil {
		isUpstreamTried = in.AskInputEnd()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	ie.isDue, ie.expectsNoRecord = true, isUpstreamTried && o.sources.ended == o.sources.running
	wait.Notify(ie.sender.wakeWriter)
	return nil
}

// AppendFrames appends the response, if one is due. The caller must hold Outlet.mu.
func (ie *inputEndSender) AppendFrames(frames []byte) []byte {
	if !ie.isDue {
		return frames
	}
	ie.isDue = false
	return wire.AppendInputEnd(frames, ie.expectsNoRecord && !ie.sender.hasUntriedRecord())
}

// hasUntriedRecord reports whether the link's edge has an untried record that the receiver cannot see. A keyed record stays
// with its receiver, whereas any other may return to any link.
func (s *Sender) hasUntriedRecord() bool {
	e := s.edge
	if e.keyed != nil {
		return s.pending != nil || e.requeuedCount() > 0
	}
	if e.plain.jobs.Len() > 0 {
		return true
	}
	isUntried := func(u unassignedRecord) bool { return !u.failure.isTriedRecord() }
	for _, queue := range [...][]unassignedRecord{e.plain.unassigned, e.plain.nacked, e.plain.retries, e.quarantine.readyToSend} {
		if slices.ContainsFunc(queue, isUntried) {
			return true
		}
	}
	for _, other := range e.senders {
		for seq := other.link.Next(); seq > other.link.Base(); seq-- {
			if other.link.Stage(seq-1) == link.Unhandled && !other.link.At(seq-1).failure.isTriedRecord() {
				return true
			}
		}
	}
	return len(e.quarantine.pendingSuspects) > 0
}

// isTriedRecord reports whether a breaker has said that nothing is left to try of the record whose latest failure is f,
// which may be nil.
func (f *deliveryFailure) isTriedRecord() bool { return f != nil && f.isTried }
