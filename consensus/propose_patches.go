package consensus

import (
	"context"
	"errors"

	"weir/consensus/state"
)

// proposePreferringPatches proposes only the changes to a command's read histories, if it can. The patches are rejected if
// this node's State is outdated, or if an earlier attempt has applied them already. It then proposes the command itself.
func (c *Consensus) proposePreferringPatches(ctx context.Context, cmd state.Command) error {
	if patched, ok := c.State().WithPatches(cmd); ok {
		err := c.proposeWithRetry(ctx, patched)
		if _, isRejected := errors.AsType[state.Rejection](err); !isRejected {
			return err
		}
	}
	return c.proposeWithRetry(ctx, cmd)
}
