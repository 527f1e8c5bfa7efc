package datadir

import (
	"os"
	"path/filepath"
	"slices"

	"weir/consensus"
	"weir/internal/exitcode"
	"weir/internal/plan"
	"weir/topology"
)

// raftTerm is the key under which raft stores its term (keyCurrentTerm in hashicorp/raft). A node deletes it with its vote.
const raftTerm = "CurrentTerm"

// MayBeVoter reports whether a node of an earlier run may be a voter. The directory must be locked. A node whose log cannot be read counts
// as a voter, so that it starts and says what is wrong.
func (d *Dir) MayBeVoter(node string) bool {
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

// CheckNodes refuses a run that would wait for a node whose directory is gone. Without its log, the first node would make a cluster of its
// own. So many voters may be gone that the others have no quorum, and the log does not admit the first boot of a node that has left. Any
// other node joins anew. The directory must be locked.
func (d *Dir) CheckNodes(nodes []plan.LocalNode) error {
	there := d.NodeIDs()
	isGone := func(id string) bool { return !slices.Contains(there, id) }
	if len(there) == 0 || !slices.ContainsFunc(nodes, func(n plan.LocalNode) bool { return isGone(n.ID) }) {
		return nil
	}
	newest := new(consensus.State)
	for _, name := range there {
		if s := d.savedState(name); s != nil && s.Index > newest.Index {
			newest = s
		}
	}
	first := nodes[0].ID
	served := slices.ContainsFunc(newest.Roster, func(n topology.Node) bool { return string(n.ID) == first })
	lost := slices.DeleteFunc(slices.Clone(newest.Voters), func(id topology.NodeID) bool { return !isGone(string(id)) })
	switch {
	case isGone(first) && (served || !slices.ContainsFunc(there, d.MayBeVoter)):
		return d.nodeIsGone(first)
	case len(lost) > 0 && 2*len(lost) >= len(newest.Voters):
		return d.nodeIsGone(string(lost[0]))
	}
	for _, n := range nodes {
		if isGone(n.ID) && newest.HasLeft(topology.NodeID(n.ID), 1) {
			return d.nodeIsGone(n.ID)
		}
	}
	return nil
}

func (d *Dir) nodeIsGone(node string) error {
	return exitcode.Errorf(exitcode.Config, "the run in %s cannot go on: the data of node %s in %s is gone, and the other nodes need it: "+
		"put it back, or start over with --from-start", d.Path, node, filepath.Join(d.Path, node))
}

// savedState returns the State with which a node would start, or nil if that cannot be read. The node itself then says what is wrong.
func (d *Dir) savedState(node string) *consensus.State {
	path := filepath.Join(d.Path, node, "log")
	if _, err := os.Stat(path); err != nil || isLocked(filepath.Join(d.Path, node, "lock")) {
		return nil
	}
	store, err := consensus.OpenStore(consensus.StoreConfig{Path: path})
	if err != nil {
		return nil
	}
	defer store.Close()
	var unused struct{ consensus.Net } // Only Run opens streams.
	view, err := consensus.New(consensus.Config{ID: topology.NodeID(node), Bootstrap: true, Net: unused, Store: store})
	if err != nil {
		return nil
	}
	return view.State()
}
