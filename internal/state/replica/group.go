package replica

// Member identifies a replica in the Raft log, by its node and its store. A node that returns with an empty disk has a
// new store, and so is a different member. The zero value means no member.
type Member struct {
	Node  string
	Store uint64 // the store's random ID; 0 only for the owner of a new shard
}

// Group is the replica group of a shard, as recorded in the cluster's Raft log. The owner (the primary) serves
// reads and commits. The backup has every commit that has returned, so the log may promote it at any time.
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
	// BindStore records in the log the store ID of a new shard's owner, which the log knows only by its node. The owner
	// commits nothing before that.
	BindStore ChangeKind = iota + 1
	// CopyComplete makes the candidate the backup, and replaces any previous backup.
	CopyComplete
	// DropFollower removes the backup or the candidate on Member.Node, because the owner cannot replicate to it.
	DropFollower
	// StateLost reports that Member, which is the owner or the backup, no longer has the shard's state.
	StateLost
)

// isFollower reports whether a node is the backup or the candidate, so that the owner sends it commits.
func (g Group) isFollower(node string) bool {
	return node != "" && (node == g.Backup.Node || node == g.Candidate)
}
