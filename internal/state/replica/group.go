package replica

// Member is a replica as the log names it. The zero value is nobody.
type Member struct {
	Node  string
	Store uint64 // the ID of its store; 0 only for the owner of a new shard
}

// Group is what the log says of a shard.
type Group struct {
	Epoch     uint64 // grows with every change
	Owner     Member
	Backup    Member
	Candidate string // the node that gets a new copy; "": none
}

// Change is what a replica asks of the log. The log applies it only if Epoch is still the group's.
type Change struct {
	Kind   ChangeKind
	Epoch  uint64
	Member Member
}

// ChangeKind says what a Change does.
type ChangeKind uint8

const (
	// BindStore names the store of a new shard's owner. Nothing is committed before.
	BindStore ChangeKind = iota + 1
	// CopyComplete makes the candidate the backup, in place of any other.
	CopyComplete
	// DropFollower removes the backup or candidate on Member.Node, which the owner cannot use.
	DropFollower
	// StateLost says that Member, the owner or the backup, no longer has its state.
	StateLost
)

// follows reports whether the owner sends its commits to a node.
func (g Group) follows(node string) bool {
	return node != "" && (node == g.Backup.Node || node == g.Candidate)
}
