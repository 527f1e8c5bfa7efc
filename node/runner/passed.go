package runner

import (
	"context"
	"math"

	"weir/consensus"
	"weir/stream"
)

// proposeCheckpoints proposes checkpoints. No record before these is read again, so its journal entries can go.
func (cfg Config) proposeCheckpoints(ctx context.Context, cmd consensus.Command) error {
	err := cfg.Consensus.Propose(ctx, cmd)
	if err != nil || cfg.Answers == nil {
		return err
	}
	for _, x := range cmd.Checkpoints {
		if x.Done {
			x.Next = math.MaxUint64
		}
		cfg.Answers.Passed(x.Pipeline, stream.SourceID(x.Pipeline, x.Role, x.Partition), x.Gen, x.Next)
	}
	return nil
}

// Replayed removes the journal entries of an injection whose letters are all gone.
func (rn *Runner) Replayed(in *Injection) {
	if rn.Answers != nil {
		rn.Answers.Passed(in.Pipeline, in.ID.Source, in.ID.Gen, math.MaxUint64)
	}
}
