package runner

import (
	"context"
	"math"

	"weir/consensus"
	"weir/stream"
)

// proposeCheckpoints proposes a batch of checkpoints to the Raft log, and then trims the output journals. A slow role
// journals its outputs so that a redelivered record does not repeat its call. Records before a committed checkpoint are
// never read again, so their entries can be deleted.
func (cfg Config) proposeCheckpoints(ctx context.Context, cmd consensus.Command) error {
	err := cfg.Consensus.Propose(ctx, cmd)
	// Answers is the store of the output journals.
	if err != nil || cfg.Answers == nil {
		return err
	}
	for _, cp := range cmd.Checkpoints {
		if cp.Done {
			cp.Next = math.MaxUint64 // The partition is finished, so all its entries can go.
		}
		// Delete the entries of this source's records before cp.Next.
		cfg.Answers.Passed(cp.Pipeline, stream.SourceID(cp.Pipeline, cp.Role, cp.Partition), cp.Gen, cp.Next)
	}
	return nil
}

// Replayed deletes the output journal entries of a finished replay of dead letters. Call it once all the dead letters
// that the Injection in has sent are removed.
func (rn *Runner) Replayed(in *Injection) {
	if rn.Answers != nil {
		rn.Answers.Passed(in.Pipeline, in.ID.Source, in.ID.Gen, math.MaxUint64)
	}
}
