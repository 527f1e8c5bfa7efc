package runner

import (
	"context"
	"math"

	"weir/consensus/state"
	"weir/stream"
)

// checkpointAndTrimJournals proposes a batch of checkpoints to the Raft log, and then trims the output journals. A slow
// role journals its outputs so that a redelivered record does not repeat its call. Records before a committed checkpoint
// are never read again, so their entries can be deleted.
func (cfg Config) checkpointAndTrimJournals(ctx context.Context, cmd state.Command) error {
	if err := cfg.Consensus.Propose(ctx, cmd); err != nil {
		return err
	}
	for _, cp := range cmd.Checkpoints {
		// cp.Next is the sequence number of the first record after the checkpoint.
		if cp.Done {
			cp.Next = math.MaxUint64 // The partition is finished, so all its entries can go.
		}
		// Tell the store that the checkpoint has passed the records of this source and generation below cp.Next. The store then
		// deletes their journal entries.
		cfg.ResponseCache.Passed(cp.Pipeline, stream.SourceID(cp.Pipeline, cp.Role, cp.Partition), cp.Gen, cp.Next)
	}
	return nil
}
