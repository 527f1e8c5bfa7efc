package replica

// Member identifies one replica of a shard, by its node and by the key-value store that holds it. A node that returns
// with an empty disk has a new store, and so is a different Member. The zero value means no replica.
type Member struct {
	Node  string
	Store uint64 // the store's random ID; 0 only for the owner of a new shard
}

// Group lists the replicas of a shard, as recorded in the cluster's Raft log. The owner (the primary) serves reads and
// commits. It sends its commits to the backup and the candidate, which this package calls its followers. A commit
// succeeds only once the backup has it, so the backup can be promoted to owner at any time.
type Group struct {
	Epoch     uint64 // increases with every change
	Owner     Member
	Backup    Member
	Candidate string // the node that is receiving a copy in order to become the backup; "" if there is none
}

// Change is a change to a Group that a replica proposes. It is a compare-and-swap: the log applies it only if the
// group's epoch is still Epoch.
type Change struct {
	Kind   ChangeKind
	Epoch  uint64
	Member Member
}

// ChangeKind specifies what a Change does.
type ChangeKind uint8

const (
	// BindStore records the store ID of a new shard's owner. Until then the log has only the owner's node, and the owner
	// commits nothing.
	BindStore ChangeKind = iota + 1
	// CopyComplete makes the candidate the backup, and replaces any previous backup.
	CopyComplete
	// DropFollower removes the backup or the candidate on Member.Node, because the owner cannot replicate to it.
	DropFollower
	// StateLost reports that Member, which is the owner or the backup, no longer has the shard's state.
	StateLost
)

// isFollower reports whether a node is the backup or the candidate.
func (g Group) isFollower(node string) bool {
	return node != "" && (node == g.Backup.Node || node == g.Candidate)
}
