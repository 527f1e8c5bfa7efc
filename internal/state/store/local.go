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

// Local is a Store on this node alone. It is written either by Commit, or by a replica with the methods in copy.go.
type Local struct {
	db         *DB
	name       string
	ownsDB     bool
	committing sync.Mutex

	mu     sync.Mutex
	header header
	view   iterator // is what reads see; nil: the next read makes one
	held   bool     // The view stays, whatever is written.
	closed bool
	key    []byte // is Get's buffer
}

// header is what the catalog has of a store, big-endian. Later fields go to its end.
type header struct {
	ID    uint64
	Space space
	Meta  ReplicaMeta
}

// Open opens a DB with one store. The directory is as in [Config].
func Open(dir string) (*Local, error) { return openOne(Config{Dir: dir}) }

// OpenInMemory returns a store without files, for tests. It must be closed.
func OpenInMemory() *Local {
	l, err := openOne(Config{Dir: "memory", FS: vfs.NewMem()})
	if err != nil {
		panic(err) // No disk is involved.
	}
	return l
}

func openOne(cfg Config) (*Local, error) {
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

// ID tells the store from all others, also from an earlier one of its name. It is never 0.
func (l *Local) ID() uint64 { return l.head().ID }

// Get implements [Store]. It seeks in the view, since Pebble's own Get ignores the filters of the largest level.
func (l *Local) Get(key []byte) ([]byte, bool, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.viewLocked(); err != nil {
		return nil, false, err
	}
	l.key = l.header.Space.append(l.key[:0], key)
	if !l.view.SeekPrefixGE(l.key) {
		return nil, false, l.db.disk.wrap(l.view.Error())
	}
	value, err := l.view.ValueAndErr()
	return bytes.Clone(value), err == nil, l.db.disk.wrap(err)
}

// Scan implements [Store].
func (l *Local) Scan(from, to []byte, yield func(key, value []byte) bool) error {
	if emptyRange(from, to) {
		return nil
	}
	return l.use(func(header) error {
		it, err := l.cloneView(from, to)
		if err != nil {
			return err
		}
		return l.db.disk.wrap(iterate(it, yield))
	})
}

// Commit implements [Store].
func (l *Local) Commit(ctx context.Context, b *Batch) error {
	if err := b.Validate(); err != nil || b.Size() == 0 {
		return err
	}
	l.committing.Lock()
	defer l.committing.Unlock()
	if err := l.PinView(); err != nil { // Pebble shows a batch before it has synced it.
		return err
	}
	defer l.UnpinView()
	return l.use(func(h header) error { return l.db.write(ctx, true, part{h.Space, b}) })
}

// DiskUsage estimates the room that the store takes on disk, without its latest commits. It is 0 if that is unknown.
func (l *Local) DiskUsage() int64 {
	var size uint64
	_ = l.use(func(h header) (err error) {
		size, err = l.db.engine.EstimateDiskUsage(h.Space.bounds(nil, nil))
		return err
	})
	return int64(size)
}

// checkBytes is what CheckRoom writes. It is more than fits into the last block of a file.
const checkBytes = 64 << 10

// CheckRoom finds out whether the disk is Full, and when that ends. It is for a user whose own files have found no room, and returns at once.
func (l *Local) CheckRoom() {
	db := l.db
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.errLocked() != nil || db.checking.Swap(true) {
		return
	}
	db.users.Go(func() { // ended by room, or by the failure of the disk
		defer db.checking.Store(false)
		path := db.disk.PathJoin(db.disk.dir, "room")
		_ = db.disk.await(func() error { // Only the wait matters.
			f, err := db.disk.FS.Create(path, vfs.WriteCategoryUnspecified)
			if err != nil {
				return err
			}
			_, err = f.Write(make([]byte, checkBytes))
			return cmp.Or(err, f.Close(), db.disk.Remove(path))
		})
	})
}

// Close closes the DB that Open or Memory has made. It does nothing for a store of [DB.Store].
func (l *Local) Close() error {
	if !l.ownsDB {
		return nil
	}
	return l.db.Close()
}

func (l *Local) head() header {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.header
}

// describe returns the change that gives the store a header.
func (l *Local) describe(h header) part {
	value, _ := binary.Append(nil, binary.BigEndian, h) // Its size is fixed.
	var b Batch
	b.Set([]byte(l.name), value)
	return part{catalog, &b}
}

// use keeps the DB open during a call.
func (l *Local) use(call func(header) error) error {
	l.mu.Lock()
	if err := l.errLocked(); err != nil {
		l.mu.Unlock()
		return err
	}
	h := l.header
	l.db.users.Add(1)
	l.mu.Unlock()
	defer l.db.users.Done()
	return call(h)
}

func (l *Local) errLocked() error {
	if l.closed {
		return ErrClosed
	}
	return l.db.disk.failure()
}

// viewLocked makes sure that there is a view.
func (l *Local) viewLocked() (err error) {
	if err := l.errLocked(); err != nil || l.view != nil {
		return err
	}
	l.view, err = l.db.engine.newIterator(l.header.Space.bounds(nil, nil))
	return err
}

func (l *Local) cloneView(from, to []byte) (iterator, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.viewLocked(); err != nil {
		return nil, err
	}
	return l.view.clone(l.header.Space.bounds(from, to))
}

// refreshLocked lets reads see what was written, unless the view is held.
func (l *Local) refreshLocked() {
	if l.view == nil || l.held {
		return
	}
	view := l.view
	l.view = nil
	// Closing may need a lock that Pebble holds while it waits for the disk. Get has returned the view's errors.
	l.db.users.Go(func() { _ = view.Close() })
}

// shut makes all further calls fail.
func (l *Local) shut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.held = false
	l.refreshLocked()
}
