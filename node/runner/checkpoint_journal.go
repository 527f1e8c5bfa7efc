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
	if err != nil || cfg.Answers == nil {
		return err
	}
	for _, cp := range cmd.Checkpoints {
		if cp.Done {
			cp.Next = math.MaxUint64
		}
		cfg.Answers.Passed(cp.Pipeline, stream.SourceID(cp.Pipeline, cp.Role, cp.Partition), cp.Gen, cp.Next)
	}
	return nil
}

// Replayed deletes the output journal entries of an injection, once all its dead letters have been removed.
func (rn *Runner) Replayed(in *Injection) {
	if rn.Answers != nil {
		rn.Answers.Passed(in.Pipeline, in.ID.Source, in.ID.Gen, math.MaxUint64)
	}
}
