package stream

import (
	"errors"
	"net"
	"time"

	"weir/stream/internal/link"
	"weir/stream/wire"
	"weir/topology"
)

// Package link has the protocol of a link, and explains it. This file has what both ends share around that protocol.

// linkMechanisms lists everything else that exchanges frames over a link. A sender writes their frames in this order,
// and a receiver in the reverse order.
var linkMechanisms = []link.Mechanism[*Sender, *Receiver]{
	healthMechanism,
	pauseMechanism,
	inputEndMechanism,
	markMechanism,
	stealMechanism,
	cancelMechanism,
	quarantineMechanism,
	flushMechanism,
}

// Hello identifies a link to its receiver. Boot and Generation order the successive links of one sender, so that a
// receiver can reject a stale one.
type Hello struct {
	Link       topology.Link
	Boot       uint64 // the incarnation number of the sender's node
	Generation uint64 // orders the links within one Boot
	Epoch      uint64 // version of the cluster state from which the sender computed the link

}

// Refused is the error for a link that the receiver has rejected in the handshake.
type Refused struct {
	Code wire.Code
	Text string
}

func (r *Refused) Error() string { return "link rejected: " + r.Text }

// ErrDrained means that a link has closed after a drain, with all its records acked.
var ErrDrained = errors.New("link drained")

// ErrSilent means that a link was closed because the receiver did not respond to anything written on it. The peer may
// still be alive.
var ErrSilent = errors.New("the link is stalled")

// Silence is the timeout after which a link on which no expected frame arrives is closed with ErrSilent.
const Silence = link.SilenceTimeout

// interruptIO makes all current and future reads and writes on conn fail. It is used instead of Close, because a stream
// must not be closed while another goroutine writes to it.
func interruptIO(conn net.Conn) { _ = conn.SetDeadline(time.Unix(1, 0)) }
