package node

import (
	"context"

	"weir/node/api"
)

// ReplayDead replays the dead letters that p selects, as weir dead replay does. It tells their progress, and last the result.
func (n *Node) ReplayDead(ctx context.Context, p api.Pick, tell func(...api.Replayed) error) error {
	return n.letters.Replay(ctx, p, tell)
}
