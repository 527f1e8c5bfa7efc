package consensus

// Mark records how far the holder of a claim has read its partition.
//
// Deprecated: Use [Checkpoint].
type Mark = Checkpoint

// MarksMax is the maximum number of checkpoints in one command.
//
// Deprecated: Use [CheckpointsMax].
const MarksMax = CheckpointsMax

// Marks returns a command that records how far some partitions are acked.
//
// Deprecated: Use [Checkpoints].
func Marks(ms ...Mark) Command { return Checkpoints(ms...) }

// Stands reports whether this node is a voter, or is about to become one.
//
// Deprecated: Use [Consensus.HasVote].
func (c *Consensus) Stands() bool { return c.HasVote() }
