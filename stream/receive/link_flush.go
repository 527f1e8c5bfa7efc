package receive

import (
	"weir/internal/base/wait"
	"weir/stream/internal/link"
	"weir/stream/wire"
)

// A stream.BufferedSink withholds its acks until it has stored its buffer. A sender that needs those acks therefore sends a
// FLUSH frame, which each role forwards until it reaches the sink. stream/send/link_flush.go has the protocol.

// A flushReason says why a role has received FLUSH. A greater one is more urgent.
type flushReason uint8

const (
	noFlush flushReason = iota
	flushForInputEnd
	flushForAcks
)

type flushReceiver struct {
	link.ReceiveOnly
	inlet *Inlet
}

func (flushReceiver) Handles(t wire.Type) bool { return t == wire.TypeFlush }

func (f flushReceiver) HandleFrame(_ wire.Type, body []byte) error {
	reason := flushForAcks
	if len(body) > 0 {
		reason = flushForInputEnd
	}
	f.inlet.handleFlush(reason)
	return nil
}

// handleFlush passes a received FLUSH to the role's sink, and forwards it through the outlet. A merge or an ordered
// role reports records as handled as soon as it has taken them, so it postpones the FLUSH until its handlers are idle.
func (in *Inlet) handleFlush(reason flushReason) {
	in.mu.Lock()
	_, hasQueued := in.queuedSince()
	postpone := in.assembly != nil && (hasQueued && !in.pause.IsOn || in.pool.BusyRecords > 0)
	reason, in.postponedFlush = max(reason, in.postponedFlush), noFlush
	if postpone {
		in.postponedFlush = reason
	}
	in.mu.Unlock()
	if postpone {
		return
	}
	in.FlushBuffer()
	switch o := in.cfg.Outlet; { // a sink may have an outlet too, for its dead letters
	case o == nil:
	case reason == flushForInputEnd:
		o.ForwardInputEnd()
	default:
		o.RequestFlush()
	}
}

// announceDownstream wakes the ack writers of all inbound links, so that they report a change of the downstream
// round-trip time or demand. Otherwise the update would wait for the next ACK, which may itself require a FLUSH.
func (in *Inlet) announceDownstream() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, r := range in.links {
		wait.Notify(r.wakeWriter)
	}
}

// FlushBuffer asks the role's [stream.BufferedSink], if it has one, to store its buffered records.
func (in *Inlet) FlushBuffer() {
	if in.cfg.OnFlush != nil {
		in.cfg.OnFlush()
	}
}

// Quiesce returns the number of records that are in handlers. If the role is a paused [stream.BufferedSink] and has none,
// Quiesce asks it to store its buffer. After StopIntake, the request also goes to the sinks downstream.
func (in *Inlet) Quiesce() (records int) {
	in.mu.Lock()
	records, paused := in.pool.BusyRecords, in.pause.IsOn
	in.mu.Unlock()
	switch {
	case records > 0:
	case in.halt.IsIntakeStopped():
		in.handleFlush(flushForAcks)
	case paused:
		in.FlushBuffer()
	}
	return records
}
