package node

import (
	"context"

	"weir/node/api"
)

// ReplayDead sends the dead letters that match filter through their pipeline again, as weir dead replay does. It calls
// report with the progress, and finally with the result.
func (n *Node) ReplayDead(ctx context.Context, filter api.Pick, report func(...api.Replayed) error) error {
	return n.deadLetters.Replay(ctx, filter, report)
}
