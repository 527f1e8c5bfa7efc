package send

import (
	"context"

	"weir/internal/record/docbuffer"
	"weir/stream/internal/linkio"
	"weir/stream/internal/memory"
	"weir/stream/wire"
	"weir/topology"
)

// minLocalBytes is the size from which a document with buffers costs more to send than balancing it could gain.
const minLocalBytes = 32 << 10

// prefersLocalLink reports whether r should stay on this node, as long as the next role has capacity for it here.
func prefersLocalLink(r *wire.Record, size int) bool {
	return size >= minLocalBytes && docbuffer.MayLackText(r.Body, r.Header)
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

var sharedBatchFrame = []byte{byte(wire.TypeSharedBatch), 0, 0, 0, 0}

// writeBatch writes a batch, and returns its size on the wire. Within a node, a batch with buffers is not copied, so that the
// receiver's records are the very memory that the sender retains. That excludes a buffer that finishWrite may move.
func (s *Sender) writeBatch(ctx context.Context, buf *memory.Buffer, compression topology.Compression) (written int, _ error) {
	local, isLocal := s.conn.(linkio.LocalConn)
	if !isLocal || !buf.HasPacked || buf.HasSequenced || isMostlyEmpty(buf) {
		return s.writer.WriteBatch(ctx, buf.Data, compression)
	}
	select {
	case local.Handoff() <- buf.Share():
		return len(buf.Data), s.writer.Write(ctx, sharedBatchFrame)
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}
