package datapath

import (
	"weir/stream/wire"
	"weir/topology"
)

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
