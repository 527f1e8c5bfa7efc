package store

import (
	"bytes"
	"context"
)

// This file has the methods that package replica needs to keep a store on several nodes. Local is the store of one
// shard on this node's disk. The methods write replication metadata together with the data, hide writes from reads, and
// send or receive a full copy of the store.
//
// A store has two keyspaces, each with its own key prefix. One holds the live content. The other is the staging area,
// which receives a copy and then replaces the live content atomically. The store's header, a small record that also
// holds the replication metadata, says in its field Space which keyspace is live.
//
// At most one of the methods that take a context may run at a time.

// ReplicaMeta is the replication state that is stored together with the content of a store.
type ReplicaMeta struct {
	Epoch uint64 // the latest shard epoch in which the replica has been the owner, or has replicated from the owner
	// Promised is the store ID of the candidate that the owner has promised to treat as its backup in Epoch, or 0 if there
	// is none. The owner sets it before it proposes that promotion to the Raft log. The proposal may succeed without the
	// owner learning of it, and a backup must have every commit. From then on, each commit therefore waits for the candidate.
	Promised uint64
	Version  Version
}

// Version identifies the content of a store. The zero value is the version of a new store.
type Version struct {
	Commits uint64 // how many commits have been applied
	Tag     uint64 // a random ID of the last commit, because two owners may each have started a commit with the same number
}

// Meta returns the replication state that was last written.
func (l *Local) Meta() ReplicaMeta { return l.currentHeader().Meta }

// PinView freezes the view, which is the snapshot of the store that Get and Scan read. They do not see any further
// writes until UnpinView is called.
func (l *Local) PinView() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	err := l.ensureViewLocked()
	l.viewPinned = err == nil
	return err
}

// UnpinView makes the writes since PinView visible.
func (l *Local) UnpinView() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.viewPinned = false
	l.dropViewLocked()
}

// Write applies a batch and stores m, atomically and durably.
func (l *Local) Write(ctx context.Context, b *Batch, m ReplicaMeta) error {
	return l.withOpenDB(func(h storeHeader) error {
		return l.writeHeader(ctx, storeHeader{h.ID, h.Space, m}, keyspaceBatch{h.Space, b})
	})
}

// ReadChunk reads one part of a full copy of the store. It returns about size bytes of keys and values, beginning at
// startKey, as a batch that writes them to another store. It reads the latest written values, even while the view is
// pinned. The following part begins at nextKey, which is nil after the last part.
func (l *Local) ReadChunk(startKey []byte, size int) (b *Batch, nextKey []byte, err error) {
	b = new(Batch)
	err = l.withOpenDB(func(h storeHeader) error {
		return l.db.disk.wrapError(l.db.scanLatest(h.Space, startKey, func(key, value []byte) bool {
			if b.Size() > 0 && b.Size()+len(value) > size {
				nextKey = bytes.Clone(key)
				return false
			}
			b.Set(key, value)
			return true
		}))
	})
	return b, nextKey, err
}

// ClearStaging discards everything that WriteStaging has written.
func (l *Local) ClearStaging(ctx context.Context) error {
	return l.withOpenDB(func(h storeHeader) error {
		empty := true
		err := l.db.scanLatest(h.Space.staging(), nil, func(_, _ []byte) bool {
			empty = false
			return false
		})
		if err != nil || empty {
			return l.db.disk.wrapError(err)
		}
		return l.db.write(ctx, false, deleteAll(h.Space.staging())) // false: do not sync
	})
}

// WriteStaging applies a batch to the staging area, which reads do not see. It does not sync.
func (l *Local) WriteStaging(ctx context.Context, b *Batch) error {
	return l.withOpenDB(func(h storeHeader) error { return l.db.write(ctx, false, keyspaceBatch{h.Space.staging(), b}) })
}

// PromoteStaging replaces the store's content with the staging area and stores m, atomically and durably.
func (l *Local) PromoteStaging(ctx context.Context, m ReplicaMeta) error {
	return l.withOpenDB(func(h storeHeader) error {
		return l.writeHeader(ctx, storeHeader{h.ID, h.Space.staging(), m}, deleteAll(h.Space))
	})
}

// writeHeader durably commits changes together with a new header, and then updates the header in memory.
func (l *Local) writeHeader(ctx context.Context, h storeHeader, changes keyspaceBatch) error {
	// Several stores share one database, whose catalog holds all their headers. catalogUpdate returns the change that puts
	// h there. true means that the write is synced.
	if err := l.db.write(ctx, true, changes, l.catalogUpdate(h)); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.header = h
	l.dropViewLocked()
	return nil
}
