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
	// cfg.Answers is the node's store for the outputs of slow roles. It holds both the response cache and the output
	// journals, but only the journals are trimmed here.
	if err != nil || cfg.Answers == nil {
		return err
	}
	for _, cp := range cmd.Checkpoints {
		if cp.Done {
			cp.Next = math.MaxUint64 // The partition is finished, so all its entries can go.
		}
		// Passed tells the store that the checkpoint has moved past all records of this source and generation whose sequence
		// number is below cp.Next. The store then deletes their journal entries.
		cfg.Answers.Passed(cp.Pipeline, stream.SourceID(cp.Pipeline, cp.Role, cp.Partition), cp.Gen, cp.Next)
	}
	return nil
}

// Replayed deletes the output journal entries of a finished replay of dead letters. An Injection is the temporary
// source that sends the dead letters into the pipeline again. Call Replayed once all the dead letters that it has sent
// are removed from the dead letter store.
func (rn *Runner) Replayed(replay *Injection) {
	if rn.Answers != nil {
		rn.Answers.Passed(replay.Pipeline, replay.ID.Source, replay.ID.Gen, math.MaxUint64)
	}
}
