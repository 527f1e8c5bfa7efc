package datadir

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/glob"
	"weir/internal/cluster/callerdir"
	"weir/internal/plan"
	"weir/node"
	"weir/topology"
)

// raftTermKey is the key under which Raft stores its term (keyCurrentTerm in hashicorp/raft). A node deletes the key
// when it stops being a voter.
const raftTermKey = "CurrentTerm"

// MayBeVoter reports whether a node of an earlier run may be a Raft voter. It opens the node's Raft log, so the caller
// must hold the lock of the data directory d. A node whose log cannot be read counts as a voter, so that it is started
// and reports the problem itself.
func (d *Dir) MayBeVoter(node string) bool {
	path := filepath.Join(d.Path, node, "log")
	if _, err := os.Stat(path); d.Path == "" || err != nil {
		return false
	}
	// Each node has a lock of its own, which it holds while it runs. The log of a running node cannot be opened.
	if isLocked(filepath.Join(d.Path, node, "lock")) {
		return true
	}
	store, err := consensus.OpenStore(consensus.StoreConfig{Path: path})
	if err != nil {
		return true
	}
	defer store.Close()
	term, _ := store.GetUint64([]byte(raftTermKey)) // GetUint64 fails if there is no term.
	return term > 0
}

// CheckNodes returns an error if the run would hang because the subdirectory of one of its nodes was deleted. It reads
// the Raft logs of the remaining nodes, so the caller must hold the lock of the data directory d. A missing node is
// fatal in three cases:
//
//   - It is nodes[0], which all others join. With its log gone, it would bootstrap a separate cluster.
//   - So many voters are missing that the others have no quorum.
//   - The Raft log records that the node has left. Without its subdirectory the node would start again at boot number 1,
//     and the cluster admits it only with a higher boot number than the one with which it left.
//
// Any other missing node simply joins as a new one.
func (d *Dir) CheckNodes(nodes []plan.LocalNode) error {
	present := d.NodeIDs()
	isMissing := func(id string) bool { return !slices.Contains(present, id) }
	if len(present) == 0 || !slices.ContainsFunc(nodes, func(n plan.LocalNode) bool { return isMissing(n.ID) }) {
		return nil
	}
	newestState := d.newestClusterState()
	first := nodes[0].ID
	firstInRoster := slices.ContainsFunc(newestState.Roster, func(n topology.Node) bool { return string(n.ID) == first })
	missingVoters := slices.DeleteFunc(slices.Clone(newestState.Voters), func(id topology.NodeID) bool { return !isMissing(string(id)) })
	switch {
	// nodes[0] also lacks a subdirectory if an edit of the pipeline file has just added it. That is harmless as long as an
	// earlier voter remains, because the other nodes then join that voter instead.
	case isMissing(first) && (firstInRoster || !slices.ContainsFunc(present, d.MayBeVoter)):
		return d.missingNodeError(first)
	case len(missingVoters) > 0 && 2*len(missingVoters) >= len(newestState.Voters):
		return d.missingNodeError(string(missingVoters[0]))
	}
	for _, n := range nodes {
		if isMissing(n.ID) && newestState.HasLeft(topology.NodeID(n.ID), 1) {
			return d.missingNodeError(n.ID)
		}
	}
	return nil
}

func (d *Dir) missingNodeError(node string) error {
	return d.CannotResumeError(fmt.Sprintf("the data of node %s in %s is gone, and the other nodes need it: "+
		"put it back, or start over with --from-start", node, filepath.Join(d.Path, node)), true)
}

// newestClusterState returns the most recent replicated state that any node has, which is empty if there is none. It skips
// a node whose log cannot be read. That node reports the problem itself when it starts.
func (d *Dir) newestClusterState() *state.State {
	newest, _ := d.readClusterStates(d.NodeIDs()...)
	return newest
}

// readClusterStates returns the most recent state with which one of nodes would start, and the first error. It modifies
// nothing, and skips the nodes that are running or have no log.
func (d *Dir) readClusterStates(nodes ...string) (newest *state.State, firstErr error) {
	newest = new(state.State)
	for _, node := range nodes {
		path := filepath.Join(d.Path, node, "log")
		if _, err := os.Stat(path); os.IsNotExist(err) || isLocked(filepath.Join(d.Path, node, "lock")) {
			continue
		}
		s, err := consensus.ReadState(path)
		if err == nil && s.Index >= newest.Index {
			newest = s
		}
		firstErr = cmp.Or(firstErr, err)
	}
	return newest, firstErr
}

// hasReadableLog reports whether a node has stopped, and has left a log from which it can start.
func (d *Dir) hasReadableLog(node string) bool {
	s, _ := d.readClusterStates(node)
	return s.Version > 0
}

// nodeIDPattern matches the IDs that `weir run` and `weir up` give to their nodes.
var nodeIDPattern = regexp.MustCompile(`^` + RunNodeID + `$|-[0-9]+$`)

// NodeIDs returns the IDs of the nodes that `weir run` or `weir up` has started in the data directory. Nodes that a user
// has started with `weir start` may have subdirectories there too. NodeIDs skips those, and recognizes them because they
// belong to another cluster, or because their IDs do not match nodeIDPattern.
func (d *Dir) NodeIDs() (names []string) {
	if d.Path == "" {
		return nil
	}
	// The caller of a run on a cluster has positions, but no identity. So has a node that has yet to start after a transfer.
	for _, path := range glob.FindIn(d.Path, "*/"+callerdir.PositionsDirName) {
		if name := filepath.Base(filepath.Dir(path)); name == callerdir.NodeName || nodeIDPattern.MatchString(name) {
			names = append(names, name)
		}
	}
	// A cluster's ID is derived from its secret. If the secret cannot be read, the ID matches that of no node.
	text, _ := os.ReadFile(d.SecretFile())
	secret, _ := hex.DecodeString(strings.TrimSpace(string(text)))
	for _, path := range glob.FindIn(d.Path, "*/node.json") {
		dir := filepath.Dir(path)
		_, err := os.Lstat(filepath.Join(dir, "lock"))
		if name := filepath.Base(dir); err == nil && nodeIDPattern.MatchString(name) && readClusterID(path) == node.ClusterOf(secret) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// readClusterID returns the cluster ID in the node.json at path, or "" if it cannot be read.
func readClusterID(path string) string {
	text, _ := os.ReadFile(path)
	line, _, _ := bytes.Cut(text, []byte("\n"))
	var identity struct{ Cluster string }
	_ = json.Unmarshal(line, &identity)
	return identity.Cluster
}

// isLocked reports whether the file at path has an flock held on it.
func isLocked(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close() // Closing releases the lock.
	return errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

// StoredPipeline returns the pipeline as the nodes of the last run have stored it. They must have stopped.
func (d *Dir) StoredPipeline() (_ state.Pipeline, found bool) {
	return d.newestClusterState().Pipeline(cmp.Or(d.previous.fingerprint().Pipeline, d.plan.File().Pipeline.Name))
}
