// Package shardhost runs the shards of keyed state on one node. A shard is a part of a role's state. The cluster's Raft
// log assigns each shard a replica group: an owner, a backup, and possibly a candidate that is receiving a copy.
//
//	Raft log ──> Host ──> a replica of each shard whose group includes this node <──> its peers
//	                        │ where this node is the owner
//	records ──> Role ──> an Instance for each shard ──> records
//
// The package follows the log, and never decides which node has a shard.
//
// Goroutines: Host.Run has one for each replica. Role.Run has three for each instance, and one that polls the progress
// of upstream nodes.
package shardhost

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"sync"
	"time"

	clusterstate "weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/state"
	"weir/internal/state/store"
	"weir/stream/datapath"
	"weir/topology"
)

// ClusterLog is the node's view of the cluster's Raft log: the current state, a channel that is closed when that state
// changes, and a way to propose entries.
type ClusterLog interface {
	State() *clusterstate.State
	Changed() <-chan struct{}
	Propose(context.Context, clusterstate.Command) error
}

// Config holds what a Host needs from its node.
type Config struct {
	Self       topology.Node
	Dir        string                                                   // the directory of the stores; if it is "", they are lost when the node stops
	NoSync     bool                                                     // skip fsync; for simulations
	ClusterLog ClusterLog                                               // the cluster's Raft log; unrelated to a tap's read history
	Dial       func(context.Context, topology.NodeID) (net.Conn, error) // opens a stream to Host.Serve on another node
	Hooks      *datapath.Hooks                                          // switches on planted bugs in the simulator
	Fault      func() error                                             // injects disk errors in tests; see store.Config
	Log        *slog.Logger

	// AskFlow queries the progress of a pipeline's records on this node and on the given other nodes. It omits nodes
	// that do not respond within wait. It may be nil.
	AskFlow func(ctx context.Context, others []topology.NodeID, pipeline string, wait time.Duration) map[topology.NodeID]state.Flow
}

// Host manages the shard replicas of one node. It starts and stops them as the Raft log assigns shards, removes stores
// that are no longer needed, and tracks the health of the disk. It is safe for concurrent use.
type Host struct {
	cfg Config
	// lifetime is canceled with the context of Run. That ends the writes which wait for a full or hung disk.
	lifetime context.Context
	stop     context.CancelFunc

	// dbMu is held while Run reconciles, and throughout an Import. It must be acquired before mu.
	dbMu store.ChanMutex
	db   *store.DB // nil until a store is needed

	mu         sync.Mutex
	replicas   map[string]*hostedReplica // by store name
	diskErr    error                     // the error with which the disk has failed, or nil
	diskStatus store.DiskStatus          // whether the disk is full or hung; "" if it is healthy
	changed    chan struct{}             // closed and replaced when a field above changes or a replication stream ends
}

// New creates a host. It accesses no files before Run.
func New(cfg Config) *Host {
	lifetime, stop := context.WithCancel(context.Background())
	return &Host{
		cfg: cfg, dbMu: store.NewChanMutex(), lifetime: lifetime, stop: stop,
		replicas: make(map[string]*hostedReplica), changed: make(chan struct{}),
	}
}

// Run keeps the replicas in line with the Raft log until ctx is done. All roles must have stopped by then. While
// the disk is full or hung, Run may block on it and miss states of the log. That is harmless, because a replica
// needs only the latest one.
func (h *Host) Run(ctx context.Context) error {
	context.AfterFunc(ctx, h.stop)
	h.dbMu.Lock()
	if _, err := os.Stat(h.cfg.Dir); err == nil { // An existing directory may hold obsolete stores.
		h.recordDiskError(h.openDB())
	}
	h.dbMu.Unlock()
	_ = wait.Until(ctx, h.cfg.ClusterLog.Changed, func() bool { // Cancellation is the normal way to stop.
		h.dbMu.Lock()
		defer h.dbMu.Unlock()
		h.reconcile(ctx, h.cfg.ClusterLog.State())
		return false
	})
	for name := range h.snapshotReplicas() {
		h.stopReplica(name)
	}
	h.dbMu.Lock()
	defer h.dbMu.Unlock()
	if h.db == nil {
		return nil
	}
	return h.db.Close()
}

// Broken returns the disk error that prevents this node from storing state, or nil. The error persists until the
// node restarts.
func (h *Host) Broken() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.diskErr
}

// Trouble returns the disk status: why this node's disk accepts no writes, or "" if it is healthy.
func (h *Host) Trouble() store.DiskStatus {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.diskErr != nil {
		return store.DiskFailed
	}
	return h.diskStatus
}

// Waits reports whether writes are stalled because the disk is full or hung. Unlike a failure, those conditions
// can clear.
func (h *Host) Waits() bool {
	status := h.Trouble()
	return status != "" && status != store.DiskFailed
}

// Changed returns a channel that is closed when the result of Broken or Trouble may have changed.
func (h *Host) Changed() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.changed
}

// openDB opens the node's database, unless it is already open.
func (h *Host) openDB() (err error) {
	if h.db == nil {
		h.db, err = store.OpenDB(store.Config{
			// The DB calls Troubled with each change of the disk's status.
			Dir: h.cfg.Dir, NoSync: h.cfg.NoSync, Log: h.cfg.Log, Until: h.lifetime.Done(), Troubled: h.setDiskStatus, Fault: h.cfg.Fault,
		})
	}
	return err
}

func (h *Host) setDiskStatus(status store.DiskStatus) {
	h.updateAndNotify(func() { h.diskStatus = status })
}

// storeName returns the name of a shard's store, which is the same on all nodes. It includes the index of the log entry
// that created the shard, so a pipeline that starts over gets new stores.
func storeName(pipeline string, sh clusterstate.Shard) string {
	return fmt.Sprintf("%s/%s/%d/%d", pipeline, sh.Role, sh.Number, sh.CreatedIndex)
}

// isInGroup reports whether a node is the owner, the backup or the candidate of a shard.
func isInGroup(sh clusterstate.Shard, id topology.NodeID) bool {
	return sh.Owner.Node == id || sh.Backup.Node == id || sh.Candidate == id
}

// reconcile starts, updates and stops replicas until they match the cluster state s.
func (h *Host) reconcile(ctx context.Context, s *clusterstate.State) {
	running := h.snapshotReplicas()
	shards := make(map[string]clusterstate.Shard)
	for _, p := range s.Sharded() { // all pipelines that can have shards
		for _, sh := range p.Shards {
			name := storeName(p.Name, sh)
			shards[name] = sh
			if hosted := running[name]; hosted != nil {
				hosted.updateGroup(sh)
			} else if isInGroup(sh, h.cfg.Self.ID) {
				h.startReplica(ctx, p.Name, sh)
			}
		}
	}
	for name := range running {
		if !isInGroup(shards[name], h.cfg.Self.ID) {
			h.stopReplica(name)
		}
	}
	// Remove stores only if the disk has not failed, and once s includes the current boot of this node. A state that was
	// saved during an earlier boot may lack shards that the node has.
	if self, _ := s.Node(h.cfg.Self.ID); h.db != nil && self.Boot == h.cfg.Self.Boot && h.Broken() == nil {
		h.recordDiskError(h.removeObsoleteStores(shards))
	}
}

// removeObsoleteStores deletes the stores of shards that were deleted or have moved to other nodes.
func (h *Host) removeObsoleteStores(shards map[string]clusterstate.Shard) error {
	for _, name := range h.db.Names() {
		sh, exists := shards[name]
		if isInGroup(sh, h.cfg.Self.ID) {
			continue
		}
		local, err := h.db.Store(name)
		if err != nil {
			return err
		}
		if exists && sh.Epoch <= local.Meta().Epoch { // An owner has written to the store in an epoch that this node has not seen in the log yet.
			continue
		}
		if err := h.db.Remove(name); err != nil {
			return err
		}
		h.cfg.Log.Info("state removed", "store", name)
	}
	return nil
}

// recordDiskError marks the disk as failed. It ignores nil and cancellation.
func (h *Host) recordDiskError(err error) {
	if err == nil || errors.Is(err, context.Canceled) {
		return
	}
	h.cfg.Log.Error("this node cannot store state until it restarts", "err", err)
	h.updateAndNotify(func() { h.diskErr = err })
}

// updateAndNotify calls update with h.mu held, and then wakes everyone who waits on Changed.
func (h *Host) updateAndNotify(update func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	update()
	close(h.changed)
	h.changed = make(chan struct{})
}

func (h *Host) snapshotReplicas() map[string]*hostedReplica {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.replicas)
}
