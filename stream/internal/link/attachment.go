package link

import (
	"fmt"
	"slices"

	"weir/stream/wire"
)

// An Attachment exchanges frames of its own over a link, and has the state for that at one end. None of its methods may wait
// for the peer. To add a pair, write types like these, and add them to the lists in send.Sender.attach and in
// receive.newReceiver. A frame is its type, the length of its body as a big-endian uint32, and the body.
//
//	const TypePing Type = 0xf0 // in wire/frame.go; older nodes skip the types from 0x80
//
//	type pingSender struct{ link.SendOnly }
//
//	func (*pingSender) AppendFrames(b []byte) []byte { return append(b, byte(wire.TypePing), 0, 0, 0, 1, 'p') }
//
//	type pingReceiver struct{ link.ReceiveOnly }
//
//	func (*pingReceiver) Handles(t wire.Type) bool            { return t == wire.TypePing }
//	func (*pingReceiver) HandleFrame(wire.Type, []byte) error { return nil }
type Attachment interface {
	// Handles reports whether incoming frames of type t belong to the attachment.
	Handles(t wire.Type) bool
	// HandleFrame applies such a frame. The link's reader calls it with no lock held, and reuses body afterward. An
	// error closes the link.
	HandleFrame(t wire.Type, body []byte) error
	// AppendFrames appends the frames that are due, which precede the next batch or ACK. The link's writer calls it
	// whenever it wakes, at a sender with Outlet.mu held. To wake it, signal the channel wakeWriter of that end.
	AppendFrames(frames []byte) []byte
}

// A Poller is an Attachment whose frames can become due although nobody wakes the writer. A sender asks it after each
// ACK, and a receiver every KeepaliveInterval until the link is idle.
type Poller interface{ MayHaveFrames() bool }

// A BatchGate is an Attachment that can make a sender hold back its next batch.
type BatchGate interface {
	HoldsBatch() bool
	OnBatchSent()
}

// SendOnly is embedded by an Attachment that receives no frames.
type SendOnly struct{}

func (SendOnly) Handles(wire.Type) bool              { return false }
func (SendOnly) HandleFrame(wire.Type, []byte) error { return nil }

// ReceiveOnly is embedded by an Attachment that appends no frames.
type ReceiveOnly struct{}

func (ReceiveOnly) AppendFrames(frames []byte) []byte { return frames }

// Attachments has all attachments of one end of a link, in the order of their frames.
type Attachments struct {
	all     []Attachment
	pollers []Poller
	gates   []BatchGate
}

// NewAttachments returns the given attachments as a set.
func NewAttachments(all ...Attachment) Attachments {
	as := Attachments{all: all}
	for _, a := range all {
		if p, ok := a.(Poller); ok {
			as.pollers = append(as.pollers, p)
		}
		if g, ok := a.(BatchGate); ok {
			as.gates = append(as.gates, g)
		}
	}
	return as
}

// HandleFrame passes a frame to its attachment. A frame without one is an error, unless its type is skippable.
func (as *Attachments) HandleFrame(t wire.Type, body []byte) error {
	for _, a := range as.all {
		if a.Handles(t) {
			return a.HandleFrame(t, body)
		}
	}
	if !t.Skippable() {
		return fmt.Errorf("unexpected frame of type %d: %w", t, wire.ErrBad)
	}
	return nil
}

// AppendFrames appends all frames that are due.
func (as *Attachments) AppendFrames(frames []byte) []byte {
	for _, a := range as.all {
		frames = a.AppendFrames(frames)
	}
	return frames
}

// MayHaveFrames reports whether some Poller needs a call of AppendFrames.
func (as *Attachments) MayHaveFrames() bool {
	return slices.ContainsFunc(as.pollers, Poller.MayHaveFrames)
}

// AdmitBatch reports whether no BatchGate holds back the next batch, which the caller must then send.
func (as *Attachments) AdmitBatch() bool {
	if slices.ContainsFunc(as.gates, BatchGate.HoldsBatch) {
		return false
	}
	for _, g := range as.gates {
		g.OnBatchSent()
	}
	return true
}
