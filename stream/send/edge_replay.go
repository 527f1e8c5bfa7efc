package send

import (
	"context"
	"fmt"
	"slices"

	"weir/stream/internal/idpath"
	"weir/stream/internal/recordconv"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// emitReplayedFork sends the fragments of a fork in place of the source record root, each on the edge to its role. The
// caller must hold o.mu.
func (o *Outlet) emitReplayedFork(ctx context.Context, root *Output) error {
	// The merge acks all fragments together. A shared seqpath.AckGroup tells the senders so.
	forkAcks := &seqpath.AckGroup{IsFork: true}
	for i, l := range o.cfg.Pieces() { // Pieces returns the fragments of the fork
		item := *root
		item.Record.Path = idpath.Child(root.Record.Path, 0, i, true) // derive the fragment's ID from that of root and from i
		item.Record.Key, item.Record.Header, item.Record.Body = l.Record.Key, l.Record.Header, l.Record.Body
		if l.Part {
			item.Record.Header = recordconv.HeaderWithFrom(&l.Record)
		}
		for {
			edgeIndex := slices.IndexFunc(o.openEdges, func(e *outboundEdge) bool { return e.spec.To == l.Role })
			if edgeIndex < 0 {
				return fmt.Errorf("role %s is no longer in a branch of this merge", l.Role)
			}
			// Read the count of memory releases first, so that the wait cannot miss one.
			releaseSeq := o.cfg.Budget.Memory.ReleaseCount()
			// Try to send the fragment. If its edge has no capacity, wait and try again.
			fullEdge := trySendCopies([]edgeCopy{{edge: o.openEdges[edgeIndex], seqPath: l.SequencePath, ackGroup: forkAcks}}, &item)
			if fullEdge == nil {
				break
			}
			if err := fullEdge.waitForCapacity(ctx, wire.RecordBytes(&item.Record), releaseSeq); err != nil {
				return err
			}
		}
	}
	return nil
}
