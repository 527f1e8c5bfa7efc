package shardhost

import (
	"context"
	"math/rand/v2"

	"weir/consensus/state"
	"weir/internal/state/store"
	"weir/stream/wire"
)

// This file connects shards to a full backup of the cluster, which is unrelated to the backup replica of a shard.

// Snapshot returns the committed content of a shard. It waits until this node is the shard's owner.
func (h *Host) Snapshot(ctx context.Context, pipeline string, sh state.Shard) (*store.Snapshot, error) {
	hosted, _, err := h.awaitOwnedReplica(ctx, storeName(pipeline, sh))
	if err != nil {
		return nil, err
	}
	return hosted.localStore.Snapshot()
}

// Lifetime returns a context that is done when the host begins to stop. All snapshots must be closed then.
func (h *Host) Lifetime() context.Context { return h.lifetime }

// HasStoredFrom reports whether the role's shards on this node may contain a record at or beyond a low-water mark.
func (r *Role) HasStoredFrom(ctx context.Context, mark wire.LowWater) (bool, error) {
	if r.Instances() == nil || !r.handleMu.TryLock() { // The role is starting, or is storing records.
		return true, nil
	}
	defer r.handleMu.Unlock()
	for _, h := range r.Handlers() {
		if found, err := h.HasWrittenFrom(ctx, mark); found || err != nil {
			return found, err
		}
	}
	return false, nil
}

// Import creates the stores of shards that the Raft log does not list yet. Like the copy for a new replica, their
// content goes to a staging area first. Until End, the host ignores the log, which would have it delete these stores.
type Import struct {
	host   *Host
	stores []*store.Local
}

// BeginImport starts an Import.
func (h *Host) BeginImport() *Import {
	h.dbMu.Lock()
	return &Import{host: h}
}

// Add returns an empty store for a shard, which the caller fills with WriteStaging.
func (im *Import) Add(pipeline string, sh state.Shard) (*store.Local, error) {
	h, name := im.host, storeName(pipeline, sh)
	if err := h.openDB(); err != nil {
		return nil, err
	}
	if err := h.db.Remove(name); err != nil { // An interrupted import may have left the store.
		return nil, err
	}
	local, err := h.db.Store(name)
	if err == nil {
		im.stores = append(im.stores, local)
	}
	return local, err
}

// Commit durably makes the staged content that of the stores.
func (im *Import) Commit(ctx context.Context) error {
	for _, local := range im.stores {
		// A version that no other store has makes each new replica take a full copy.
		meta := store.ReplicaMeta{Version: store.Version{Commits: 1, Tag: rand.Uint64()}}
		if err := local.PromoteStaging(ctx, meta); err != nil {
			return err
		}
	}
	return nil
}

// End lets the host follow the Raft log again.
func (im *Import) End() { im.host.dbMu.Unlock() }
