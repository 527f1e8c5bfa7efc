package send

import (
	"weir/internal/record/docbuffer"
	"weir/stream/internal/linkio"
	"weir/stream/wire"
)

// minLocalBytes is the size from which a document with buffers costs more to send than balancing it could gain.
const minLocalBytes = 32 << 10

// prefersLocalLink reports whether r should stay on this node, as long as the next role has capacity for it here.
func prefersLocalLink(r *wire.Record, size int) bool {
	return size >= minLocalBytes && docbuffer.IsMarked(r.Body, r.Header)
}

// localLinkWithCapacity returns the link to this node if that has the credit and the memory for a record of size bytes, and otherwise
// nil. The record may still have to wait until the link's writer has taken the previous one. Work stealing moves what then queues here.
func (p *plainEdge) localLinkWithCapacity(size int) *Sender {
	for _, s := range p.edge.senders {
		if _, isRemote := s.conn.(linkio.NetworkConn); isRemote {
			continue
		}
		isTroubled := s.draining || s.health.Streak > 0 || s.health.isUnhealthy() || s.health.blocked || s.balancer.maybeThrottled
		if !isTroubled && s.link.CanSend() && s.canPin(newBufferBytes(size)) {
			return s
		}
	}
	return nil
}
