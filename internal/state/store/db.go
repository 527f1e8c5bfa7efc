package store

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"weir/internal/base/simdisk"
	"weir/internal/base/tempdir"
)

// Config specifies where a DB is stored, and how it reacts to disk problems.
type Config struct {
	Dir    string       // "" means a temporary directory, which is never synced and which Close removes
	NoSync bool         // for simulations: commits survive a process crash, but not a power failure
	FS     vfs.FS       // for tests; nil means the real file system
	Log    *slog.Logger // nil discards the log
	// ShortLived declares that keys are deleted soon after they are written, so that a large cache would be of no use.
	ShortLived bool

	// Until is closed to signal a shutdown, and may be nil. If it is set, a write to a full or hung disk ignores its context,
	// and waits until the disk recovers or the channel is closed. The one exception is opening a temporary DB, which still
	// fails on such a disk.
	Until <-chan struct{}
	// Troubled is the callback for changes of the disk's status: it is called when the disk becomes full or hung, and when
	// it recovers. It must not block, and may be nil.
	Troubled func(DiskStatus)
	// Fault lets a test simulate a disk problem, and may be set only together with Until. It is called before each write.
	// For as long as it returns ENOSPC or EAGAIN, the write waits and calls it again.
	Fault func() error
}

// DB holds all stores of a node in one Pebble database, so that they share its cache and memtables. A store, of type
// Local, is a named key-value map, such as the replica of one shard. Each store has its own key prefixes (see keyspace),
// and serves reads from its view, a cached snapshot of the database. DB is safe for concurrent use.
type DB struct {
	engine        storageEngine
	disk          *guardedFS // the file system for Pebble, which intercepts disk errors
	temporary     bool
	shortLived    bool
	activeCalls   sync.WaitGroup // counts the calls into Pebble that run without a lock
	checkingSpace atomic.Bool    // a check for a full disk is running

	mu          ChanMutex         // must be acquired before the mutex of a store
	stores      map[string]*Local // by name; nil once the DB is closed
	maxKeyspace keyspace          // the highest keyspace in use
}

// ChanMutex is a mutex that may be held while a write waits for the disk. It is a channel because, under
// testing/synctest, virtual time does not advance while a goroutine is blocked on a sync.Mutex.
type ChanMutex chan struct{}

// NewChanMutex returns an unlocked ChanMutex.
func NewChanMutex() ChanMutex { return make(ChanMutex, 1) }

// Lock blocks until the caller holds m.
func (m ChanMutex) Lock() { m <- struct{}{} }

// Unlock releases m.
func (m ChanMutex) Unlock() { <-m }

// keyspace is the big-endian prefix of every key in Pebble. A store has the keyspaces 2n and 2n+1. One holds its
// content, and the other is a staging area that receives full copies from another node.
type keyspace uint32

const (
	keyspacePrefixBytes = 4
	// catalogKeyspace maps the name of each store to its storeHeader.
	catalogKeyspace keyspace = 0
)

func (s keyspace) appendKey(dst, key []byte) []byte {
	return append(binary.BigEndian.AppendUint32(dst, uint32(s)), key...)
}

// staging returns the other keyspace of the same store.
func (s keyspace) staging() keyspace { return s ^ 1 }

// bounds returns the Pebble keys for the range [from, to) in the keyspace. An empty to means the end of the keyspace.
func (s keyspace) bounds(from, to []byte) (lower, upper []byte) {
	if len(to) == 0 {
		return s.appendKey(nil, from), (s + 1).appendKey(nil, nil)
	}
	return s.appendKey(nil, from), s.appendKey(nil, to)
}

// OpenDB opens or creates a DB.
func OpenDB(cfg Config) (*DB, error) {
	db := &DB{temporary: cfg.Dir == "", shortLived: cfg.ShortLived, mu: NewChanMutex(), stores: make(map[string]*Local)}
	d := &guardedFS{
		FS:      cmp.Or(cfg.FS, vfs.Default),
		dir:     cmp.Or(cfg.Dir, os.TempDir()),
		noSync:  cfg.NoSync || db.temporary || simdisk.Contains(cfg.Dir),
		log:     cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)),
		monitor: diskMonitor{onChange: cfg.Troubled},
		failed:  make(chan struct{}),
	}
	db.disk = d
	if db.temporary {
		dir, err := tempdir.Make()
		if err != nil {
			return nil, d.wrapError(err)
		}
		d.dir = dir
	} else {
		// Set these before opening, so that a permanent DB waits for a full or hung disk. A temporary DB gets them only below,
		// so that opening it fails instead.
		d.shutdown, d.injectFault = cfg.Until, cfg.Fault
	}
	if err := d.runWriteWithoutContext(db.open); err != nil {
		return nil, errors.Join(err, db.removeTemporary())
	}
	d.shutdown, d.injectFault = cfg.Until, cfg.Fault
	return db, nil
}

// open opens Pebble, and loads the catalog of stores.
func (db *DB) open() (err error) {
	db.engine, err = openPebble(db.disk, db.temporary, db.shortLived)
	if err != nil {
		return err
	}
	var malformed error
	err = db.scanLatest(catalogKeyspace, nil, func(name, value []byte) bool {
		l := &Local{db: db, name: string(name)}
		_, malformed = binary.Decode(value, binary.BigEndian, &l.header)
		db.stores[l.name] = l
		db.maxKeyspace = max(db.maxKeyspace, l.header.Space) // Space is the keyspace of the store's content.
		return malformed == nil
	})
	if err := cmp.Or(err, malformed); err != nil {
		return errors.Join(err, db.engine.Close())
	}
	return nil
}

// Store returns the store with the given name. If there is none, it creates one with a new random ID.
func (db *DB) Store(name string) (*Local, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.stores == nil {
		return nil, ErrClosed
	}
	if l := db.stores[name]; l != nil {
		return l, nil
	}
	db.maxKeyspace += 2
	l := &Local{db: db, name: name, header: storeHeader{ID: rand.Uint64() | 1, Space: db.maxKeyspace}}        // The low bit keeps the ID from being 0.
	if err := db.disk.runWriteWithoutContext(db.prepareCommit(true, l.catalogUpdate(l.header))); err != nil { // true: sync
		return nil, err
	}
	db.stores[name] = l
	return l, nil
}

// Names returns the sorted names of all stores.
func (db *DB) Names() []string {
	db.mu.Lock()
	defer db.mu.Unlock()
	return slices.Sorted(maps.Keys(db.stores))
}

// Remove deletes a store, if it exists. No write to the store may be in flight.
func (db *DB) Remove(name string) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	l := db.stores[name]
	if l == nil {
		return nil
	}
	l.markClosed()
	delete(db.stores, name)
	db.dropViewsLocked()
	var b Batch
	b.Delete([]byte(name))
	s := l.currentHeader().Space
	return db.disk.runWriteWithoutContext(db.prepareCommit(true, keyspaceBatch{catalogKeyspace, &b}, deleteAll(s), deleteAll(s.staging())))
}

// Close closes all stores. It waits for the calls that are in flight.
func (db *DB) Close() error {
	db.mu.Lock()
	stores := db.stores
	db.stores = nil
	db.mu.Unlock()
	if stores == nil {
		return nil
	}
	for _, l := range stores {
		l.markClosed()
	}
	err := db.disk.runWriteWithoutContext(func() error {
		db.activeCalls.Wait()
		return db.engine.Close()
	})
	return errors.Join(err, db.removeTemporary())
}

func (db *DB) removeTemporary() error {
	if !db.temporary {
		return nil
	}
	return tempdir.Remove(db.disk.dir)
}

// keyspaceBatch is a batch of changes to one keyspace.
type keyspaceBatch struct {
	keyspace keyspace
	batch    *Batch
}

// deleteAll returns the change that empties a keyspace.
func deleteAll(s keyspace) keyspaceBatch {
	var b Batch
	b.DeleteRange(nil, nil)
	return keyspaceBatch{s, &b}
}

// prepareCommit copies the batches, and returns a function that applies them atomically.
func (db *DB) prepareCommit(durable bool, batches ...keyspaceBatch) func() error {
	if durable {
		db.disk.awaitSimulatedSync()
	}
	return db.engine.prepareCommit(durable && !db.temporary, batches)
}

// write applies the batches atomically, and syncs them if durable is set.
func (db *DB) write(ctx context.Context, durable bool, batches ...keyspaceBatch) error {
	err := db.disk.runWrite(ctx, db.prepareCommit(durable, batches...))
	db.mu.Lock()
	defer db.mu.Unlock()
	db.dropViewsLocked()
	return err
}

// dropViewsLocked discards the view of each store, so that its next read takes a new snapshot. The view of an idle store
// would otherwise keep the obsolete files and memtables of the other stores alive. A store that is in the middle of a
// commit may keep its view.
func (db *DB) dropViewsLocked() {
	for _, l := range db.stores {
		l.mu.Lock()
		l.dropViewLocked()
		l.mu.Unlock()
	}
}

// scanLatest yields the keys and values of a keyspace, starting at from. It reads from Pebble directly instead of from
// a store's view, so it sees all writes so far.
func (db *DB) scanLatest(s keyspace, from []byte, yield func(key, value []byte) bool) error {
	it, err := db.engine.newIterator(s.bounds(from, nil))
	if err != nil {
		return err
	}
	return iterate(it, yield)
}

// iterate yields the keys of an iterator without their keyspace prefix, and closes the iterator.
func iterate(it iterator, yield func(key, value []byte) bool) error {
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.ValueAndErr()
		if err != nil || !yield(it.Key()[keyspacePrefixBytes:], value) {
			closeErr := it.Close()
			return cmp.Or(err, closeErr)
		}
	}
	return it.Close()
}
