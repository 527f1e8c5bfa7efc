package datadir

import (
	"os"
	"path/filepath"

	"weir/consensus"
)

// raftTerm is the key under which raft stores its term (keyCurrentTerm in hashicorp/raft). A node deletes it with its vote.
const raftTerm = "CurrentTerm"

// Votes reports whether a node of an earlier run may be a voter. The directory must be locked. A node whose log cannot be read counts
// as a voter, so that it starts and says what is wrong.
func (d *Dir) Votes(node string) bool {
	path := filepath.Join(d.Path, node, "log")
	if _, err := os.Stat(path); d.Path == "" || err != nil {
		return false
	}
	if isLocked(filepath.Join(d.Path, node, "lock")) {
		return true
	}
	store, err := consensus.OpenStore(consensus.StoreConfig{Path: path})
	if err != nil {
		return true
	}
	defer store.Close()
	term, _ := store.GetUint64([]byte(raftTerm)) // It fails if there is none.
	return term > 0
}
