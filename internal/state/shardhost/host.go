// Package shardhost runs the shards of keyed state on a node.
//
//	log ──> Host ──> a replica of each shard whose group names this node <──> its peers
//	                     │ where this node is the owner
//	records ──> Role ──> an Instance for each shard ──> records
//
// Host.Run has a goroutine for each replica, and Role.Run has three for each instance and one for the Flow.
// The package never decides who has a shard.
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

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/state"
	"weir/internal/state/store"
	"weir/stream"
	"weir/topology"
)

// ClusterLog is the cluster's log.
type ClusterLog interface {
	State() *consensus.State
	Changed() <-chan struct{}
	Propose(context.Context, consensus.Command) error
}

// Config is what a Host needs of its node.
type Config struct {
	Self   topology.Node
	Dir    string // It has the stores. If it is empty, they end with the node.
	NoSync bool
	Ledger ClusterLog
	Dial   func(context.Context, topology.NodeID) (net.Conn, error) // It opens a stream to the Serve of another node.
	Hooks  *stream.Hooks
	Fault  func() error // as in store.Config
	Log    *slog.Logger

	// AskFlow returns the Flow of a pipeline on this node, and on those of the others that answer within wait. It may be nil.
	AskFlow func(ctx context.Context, others []topology.NodeID, pipeline string, wait time.Duration) map[topology.NodeID]state.Flow
}

// Host keeps the replicas of a node. Its methods may be called concurrently.
type Host struct {
	cfg Config
	db  *store.DB // It is nil until a store is needed. Only Run uses it.

	mu      sync.Mutex
	members map[string]*member // The keys are the names of their stores.
	broken  error
	trouble store.Trouble
	changed chan struct{} // It is closed and replaced when the fields above change, or a stream ends.
}

// New makes a host. It touches no file before Run.
func New(cfg Config) *Host {
	return &Host{cfg: cfg, members: make(map[string]*member), changed: make(chan struct{})}
}

// Run follows the log until ctx is done. All roles must have ended by then. While the disk is full or hangs, Run may wait for it as the
// replicas do: these need not see each State.
func (h *Host) Run(ctx context.Context) error {
	if _, err := os.Stat(h.cfg.Dir); err == nil { // It may have stores to remove.
		h.fail(h.openDB(ctx))
	}
	_ = wait.Until(ctx, h.cfg.Ledger.Changed, func() bool { // The end of ctx is no error.
		h.follow(ctx, h.cfg.Ledger.State())
		return false
	})
	for name := range h.all() {
		h.stop(name)
	}
	if h.db == nil {
		return nil
	}
	return h.db.Close()
}

// Broken returns why this node's disk can keep no state, or nil. It stays so until the node restarts.
func (h *Host) Broken() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.broken
}

// Trouble returns why this node's disk takes no writes, or "".
func (h *Host) Trouble() store.Trouble {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.broken != nil {
		return store.DiskFailed
	}
	return h.trouble
}

// Waits reports whether the disk is full or hangs.
func (h *Host) Waits() bool {
	trouble := h.Trouble()
	return trouble != "" && trouble != store.DiskFailed
}

// Changed returns a channel that is closed when Broken or Trouble may have changed.
func (h *Host) Changed() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.changed
}

func (h *Host) openDB(ctx context.Context) (err error) {
	if h.db == nil {
		h.db, err = store.OpenDB(store.Config{
			Dir: h.cfg.Dir, NoSync: h.cfg.NoSync, Log: h.cfg.Log, Until: ctx.Done(), Troubled: h.noteTrouble, Fault: h.cfg.Fault,
		})
	}
	return err
}

func (h *Host) noteTrouble(trouble store.Trouble) {
	h.change(func() { h.trouble = trouble })
}

// storeName names the store of a shard on all nodes.
func storeName(pipeline string, sh consensus.Shard) string {
	return fmt.Sprintf("%s/%s/%d/%d", pipeline, sh.Role, sh.Number, sh.Born)
}

// names reports whether a node is in the group of a shard.
func names(sh consensus.Shard, id topology.NodeID) bool {
	return sh.Owner.Node == id || sh.Backup.Node == id || sh.Candidate == id
}

// follow makes the replicas of this node agree with s.
func (h *Host) follow(ctx context.Context, s *consensus.State) {
	running := h.all()
	shards := make(map[string]consensus.Shard)
	for _, p := range s.Sharded() {
		for _, sh := range p.Shards {
			name := storeName(p.Name, sh)
			shards[name] = sh
			if m := running[name]; m != nil {
				m.update(sh)
			} else if names(sh, h.cfg.Self.ID) {
				h.start(ctx, p.Name, sh)
			}
		}
	}
	for name := range running {
		if !names(shards[name], h.cfg.Self.ID) {
			h.stop(name)
		}
	}
	// A State that was saved at an earlier start may lack shards that this node has.
	if logged, _ := s.Node(h.cfg.Self.ID); h.db != nil && logged.Boot == h.cfg.Self.Boot && h.Broken() == nil {
		h.fail(h.sweep(shards))
	}
}

// sweep removes the stores whose shards are gone, or have moved to other nodes.
func (h *Host) sweep(shards map[string]consensus.Shard) error {
	for _, name := range h.db.Names() {
		sh, exists := shards[name]
		if names(sh, h.cfg.Self.ID) {
			continue
		}
		local, err := h.db.Store(name)
		if err != nil {
			return err
		}
		if exists && sh.Epoch <= local.Meta().Epoch { // An owner has written to it in an epoch that this node has yet to learn of.
			continue
		}
		if err := h.db.Remove(name); err != nil {
			return err
		}
		h.cfg.Log.Info("state removed", "store", name)
	}
	return nil
}

// fail notes an error of the disk. err may be nil.
func (h *Host) fail(err error) {
	if err == nil || errors.Is(err, context.Canceled) {
		return
	}
	h.cfg.Log.Error("this node can keep no state until it restarts", "err", err)
	h.change(func() { h.broken = err })
}

// change calls edit under mu, and wakes all who wait for a change.
func (h *Host) change(edit func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	edit()
	close(h.changed)
	h.changed = make(chan struct{})
}

func (h *Host) all() map[string]*member {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.members)
}
