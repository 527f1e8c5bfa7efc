package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Local is a Store that lives only on this node. It is one range of keys in the node's DB, a Pebble database that all
// stores share. It is written either through Commit, or by package replica if it is a replica of a shard.
//
// Reads go through a view: a cached Pebble iterator, which is a consistent snapshot. A write discards the view,
// unless it is pinned. Pinning hides a commit from reads until it is durable, without blocking them.
type Local struct {
	db       *DB
	name     string
	ownsDB   bool       // Close closes db
	commitMu sync.Mutex // serializes calls of Commit

	mu         sync.Mutex
	header     storeHeader
	view       iterator // the snapshot that reads see; if it is nil, the next read creates one
	viewPinned bool     // writes do not discard the view
	closed     bool
	keyBuf     []byte // reused by Get
}

// storeHeader is a store's entry in the DB's catalog, the list of all stores. It is encoded in big-endian order, and new
// fields must be added at the end.
type storeHeader struct {
	ID    uint64
	Space keyspace    // the prefix that sets this store's keys apart from the others in the DB
	Meta  ReplicaMeta // what package replica stores about this replica
}

// Open opens a DB in dir with a single store, and returns that store. An empty dir means a temporary directory, which is
// never synced and which Close removes.
func Open(dir string) (*Local, error) { return openSingleStore(Config{Dir: dir}) }

// OpenInMemory returns a store without files, for tests. The caller must close it.
func OpenInMemory() *Local {
	l, err := openSingleStore(Config{Dir: "memory", FS: vfs.NewMem()})
	if err != nil {
		panic(err) // No disk is involved.
	}
	return l
}

func openSingleStore(cfg Config) (*Local, error) {
	db, err := OpenDB(cfg)
	if err != nil {
		return nil, err
	}
	l, err := db.Store("")
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	l.ownsDB = true
	return l, nil
}

// ID returns the random ID that distinguishes the store from all others, including earlier stores with the same
// name. It is never 0.
func (l *Local) ID() uint64 { return l.currentHeader().ID }

// Get implements [Store]. It seeks in the view instead of calling Pebble's Get, which ignores the Bloom filters of the
// largest level of the LSM tree, and so would read a block of that level even for a key that does not exist.
func (l *Local) Get(key []byte) ([]byte, bool, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.ensureViewLocked(); err != nil {
		return nil, false, err
	}
	l.keyBuf = l.header.Space.appendKey(l.keyBuf[:0], key)
	if !l.view.SeekPrefixGE(l.keyBuf) {
		return nil, false, l.db.disk.wrapError(l.view.Error())
	}
	value, err := l.view.ValueAndErr()
	return bytes.Clone(value), err == nil, l.db.disk.wrapError(err)
}

// Scan implements [Store].
func (l *Local) Scan(from, to []byte, yield func(key, value []byte) bool) error {
	if isEmptyRange(from, to) {
		return nil
	}
	return l.withOpenDB(func(storeHeader) error {
		it, err := l.cloneView(from, to)
		if err != nil {
			return err
		}
		return l.db.disk.wrapError(iterate(it, yield))
	})
}

// Commit implements [Store].
func (l *Local) Commit(ctx context.Context, b *Batch) error {
	if err := b.Validate(); err != nil || b.Size() == 0 {
		return err
	}
	l.commitMu.Lock()
	defer l.commitMu.Unlock()
	if err := l.PinView(); err != nil { // Pebble makes a batch visible before it has synced it.
		return err
	}
	defer l.UnpinView()
	return l.withOpenDB(func(h storeHeader) error { return l.db.write(ctx, true, keyspaceBatch{h.Space, b}) }) // true: sync
}

// spaceProbeBytes is the size of the file that tests for free disk space. It is more than fits into the unused part
// of a file's last block.
const spaceProbeBytes = 64 << 10

// CheckRoom starts a background test of whether the disk has free space, and returns immediately. A caller uses it when
// a write to its own files, outside the store, has run out of space. The test retries writing a small file until that
// succeeds, and the DB reports DiskFull in the meantime.
func (l *Local) CheckRoom() {
	db := l.db
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.errLocked() != nil || db.checkingSpace.Swap(true) {
		return
	}
	// Closing the DB waits for activeCalls. This goroutine exits when there is space, or when the disk fails.
	db.activeCalls.Go(func() {
		defer db.checkingSpace.Store(false)
		path := db.disk.PathJoin(db.disk.dir, "room")
		// retryTransient repeats the write while the disk is full, and reports that condition. Its result does not matter.
		_ = db.disk.retryTransient(func() error {
			f, err := db.disk.FS.Create(path, vfs.WriteCategoryUnspecified)
			if err != nil {
				return err
			}
			_, err = f.Write(make([]byte, spaceProbeBytes))
			closeErr := f.Close()
			removeErr := db.disk.Remove(path)
			return cmp.Or(err, closeErr, removeErr)
		})
	})
}

// Close closes the DB that Open or OpenInMemory has created. It does nothing for a store that [DB.Store] has returned.
func (l *Local) Close() error {
	if !l.ownsDB {
		return nil
	}
	return l.db.Close()
}

func (l *Local) currentHeader() storeHeader {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.header
}

// catalogUpdate returns the change that stores h as this store's header.
func (l *Local) catalogUpdate(h storeHeader) keyspaceBatch {
	value, _ := binary.Append(nil, binary.BigEndian, h) // Encoding cannot fail for a fixed-size struct.
	var b Batch
	b.Set([]byte(l.name), value)
	return keyspaceBatch{catalogKeyspace, &b}
}

// withOpenDB calls fn with the store's header, and keeps the DB from closing during the call.
func (l *Local) withOpenDB(fn func(storeHeader) error) error {
	l.mu.Lock()
	if err := l.errLocked(); err != nil {
		l.mu.Unlock()
		return err
	}
	h := l.header
	l.db.activeCalls.Add(1)
	l.mu.Unlock()
	defer l.db.activeCalls.Done()
	return fn(h)
}

func (l *Local) errLocked() error {
	if l.closed {
		return ErrClosed
	}
	return l.db.disk.failure()
}

// ensureViewLocked creates the view if there is none.
func (l *Local) ensureViewLocked() (err error) {
	if err := l.errLocked(); err != nil || l.view != nil {
		return err
	}
	l.view, err = l.db.engine.newIterator(l.header.Space.bounds(nil, nil))
	return err
}

// cloneView returns an iterator over the range [from, to) of the current view.
func (l *Local) cloneView(from, to []byte) (iterator, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.ensureViewLocked(); err != nil {
		return nil, err
	}
	return l.view.clone(l.header.Space.bounds(from, to))
}

// dropViewLocked discards the view, so that the next read sees the latest writes. It does nothing while the view is
// pinned.
func (l *Local) dropViewLocked() {
	if l.view == nil || l.viewPinned {
		return
	}
	view := l.view
	l.view = nil
	// Close the view in the background, because that may need a lock that Pebble holds while it waits for the disk. Close
	// only repeats the error of an earlier read, which Get has already returned, so its result is ignored.
	l.db.activeCalls.Go(func() { _ = view.Close() })
}

// markClosed makes all further calls fail with ErrClosed.
func (l *Local) markClosed() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.viewPinned = false
	l.dropViewLocked()
}
