package consensus

import (
	"context"

	"weir/consensus/state"
	"weir/topology"
)

// screen returns the command to propose in place of cmd, or a Refusal.
func (c *Consensus) screen(ctx context.Context, cmd Command) (Command, error) {
	s := c.State()
	if s.Rules > 0 || c.firstRelease == nil {
		return cmd, nil
	}
	return state.Screen(s, cmd, func() []topology.NodeID { return c.firstRelease(ctx, s) })
}
