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
	err := cfg.Consensus.Propose(ctx, cmd)
	// cfg.Answers is the node's store for the outputs of slow roles. It holds both the response cache and the output
	// journals, but only the journals are trimmed here.
	if err != nil || cfg.ResponseCache == nil {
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

// trimOldGenerations deletes the journal entries of a partition's earlier generations, if the role still has the claim c.
func (rr *roleRunner) trimOldGenerations(ctx context.Context, c state.Claim) {
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	if logged, _ := p.Claim(c.Role, c.Partition); rr.ResponseCache != nil && logged.Number == c.Number {
		rr.ResponseCache.BeginGeneration(ctx, p.Name, stream.SourceID(p.Name, c.Role, c.Partition), logged.Gen)
	}
}

// Replayed tells the runner that a replay of dead letters has finished, so that it deletes the replay's entries from the
// output journals. replay is the temporary source that has sent the dead letters into the pipeline again. Call Replayed
// only after all of them have been removed from the dead letter store.
func (rn *Runner) Replayed(replay *Injection) {
	if rn.ResponseCache != nil {
		rn.ResponseCache.Passed(replay.Pipeline, replay.ID.Source, replay.ID.Gen, math.MaxUint64)
	}
}
