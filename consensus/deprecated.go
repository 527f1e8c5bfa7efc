package consensus

// Mark is how far a claim's holder is.
//
// Deprecated: Use [Checkpoint].
type Mark = Checkpoint

// MarksMax is how many marks one command carries.
//
// Deprecated: Use [CheckpointsMax].
const MarksMax = CheckpointsMax

// Marks says how far some partitions are acked.
//
// Deprecated: Use [Checkpoints].
func Marks(ms ...Mark) Command { return Checkpoints(ms...) }

// Stands reports whether this node votes, or is about to.
//
// Deprecated: Use [Consensus.HasVote].
func (c *Consensus) Stands() bool { return c.HasVote() }
