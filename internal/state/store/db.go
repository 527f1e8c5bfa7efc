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
)

// Config says where a DB is.
type Config struct {
	Dir    string       // "" = a temporary directory, which is never synced, and which Close removes
	NoSync bool         // for a simulator: commits survive the process, but no power cut
	FS     vfs.FS       // for tests; nil = this machine's
	Log    *slog.Logger // nil = discard

	// Until makes all writes wait for a disk that is full or hangs until it is closed, whatever their context. Only a temporary DB still
	// fails to open there.
	Until <-chan struct{}
	// Troubled is told when the disk begins or ceases to be Full or Hung. It must not block, and may be nil.
	Troubled func(Trouble)
	// Fault is for tests, and needs Until. It is asked before each write, and again while it returns ENOSPC or EAGAIN.
	Fault func() error
}

// DB has all stores of a node. It is safe for concurrent use.
type DB struct {
	engine    engine
	disk      *disk
	temporary bool
	users     sync.WaitGroup // counts the calls of Pebble that hold no lock
	checking  atomic.Bool    // CheckRoom is at work.

	mu     ChanMutex         // is taken before that of a store
	stores map[string]*Local // nil: the DB is closed
	last   space             // the greatest in use
}

// ChanMutex is a mutex that may be held while a write waits for the disk. Virtual time would stand still while somebody waits for a sync.Mutex.
type ChanMutex chan struct{}

// NewChanMutex returns a Lock that nobody holds.
func NewChanMutex() ChanMutex { return make(ChanMutex, 1) }

// Lock waits until the caller holds l.
func (l ChanMutex) Lock() { l <- struct{}{} }

// Unlock releases l.
func (l ChanMutex) Unlock() { <-l }

// space begins each of Pebble's keys. A store has the spaces 2n and 2n+1.
type space uint32

const (
	spaceBytes = 4
	// catalog has the header of each store under its name.
	catalog space = 0
)

func (s space) append(dst, key []byte) []byte {
	return append(binary.BigEndian.AppendUint32(dst, uint32(s)), key...)
}

// spare returns the other space of the same store.
func (s space) spare() space { return s ^ 1 }

// bounds returns Pebble's keys for a range as Scan takes it.
func (s space) bounds(from, to []byte) (lower, upper []byte) {
	if len(to) == 0 {
		return s.append(nil, from), (s + 1).append(nil, nil)
	}
	return s.append(nil, from), s.append(nil, to)
}

// OpenDB opens or creates a DB.
func OpenDB(cfg Config) (*DB, error) {
	db := &DB{temporary: cfg.Dir == "", mu: NewChanMutex(), stores: make(map[string]*Local)}
	d := &disk{
		FS:       cmp.Or(cfg.FS, vfs.Default),
		dir:      cmp.Or(cfg.Dir, os.TempDir()),
		noSync:   cfg.NoSync || db.temporary,
		log:      cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)),
		troubles: troubles{tell: cfg.Troubled},
		failed:   make(chan struct{}),
	}
	db.disk = d
	if db.temporary {
		dir, err := os.MkdirTemp("", "weir-")
		if err != nil {
			return nil, d.wrap(err)
		}
		d.dir = dir
	} else {
		d.until, d.fault = cfg.Until, cfg.Fault
	}
	if err := d.doNow(db.open); err != nil {
		return nil, errors.Join(err, db.removeTemporary())
	}
	d.until, d.fault = cfg.Until, cfg.Fault
	return db, nil
}

func (db *DB) open() (err error) {
	db.engine, err = openPebble(db.disk, db.temporary)
	if err != nil {
		return err
	}
	var malformed error
	err = db.scan(catalog, nil, func(name, value []byte) bool {
		l := &Local{db: db, name: string(name)}
		_, malformed = binary.Decode(value, binary.BigEndian, &l.header)
		db.stores[l.name] = l
		db.last = max(db.last, l.header.Space)
		return malformed == nil
	})
	if err := cmp.Or(err, malformed); err != nil {
		return errors.Join(err, db.engine.Close())
	}
	return nil
}

// Store returns the store of that name. If there is none, it creates one with a new ID.
func (db *DB) Store(name string) (*Local, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.stores == nil {
		return nil, ErrClosed
	}
	if l := db.stores[name]; l != nil {
		return l, nil
	}
	db.last += 2
	l := &Local{db: db, name: name, header: header{ID: rand.Uint64() | 1, Space: db.last}}
	if err := db.disk.doNow(db.prepare(true, l.describe(l.header))); err != nil {
		return nil, err
	}
	db.stores[name] = l
	return l, nil
}

// Names lists the stores, in order.
func (db *DB) Names() []string {
	db.mu.Lock()
	defer db.mu.Unlock()
	return slices.Sorted(maps.Keys(db.stores))
}

// Remove deletes a store, if it is there. No write to it may be in flight.
func (db *DB) Remove(name string) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	l := db.stores[name]
	if l == nil {
		return nil
	}
	l.shut()
	delete(db.stores, name)
	db.refreshLocked()
	var b Batch
	b.Delete([]byte(name))
	s := l.head().Space
	return db.disk.doNow(db.prepare(true, part{catalog, &b}, erase(s), erase(s.spare())))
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
		l.shut()
	}
	err := db.disk.doNow(func() error {
		db.users.Wait()
		return db.engine.Close()
	})
	return errors.Join(err, db.removeTemporary())
}

func (db *DB) removeTemporary() error {
	if !db.temporary {
		return nil
	}
	return os.RemoveAll(db.disk.dir)
}

// part is the changes of one space.
type part struct {
	space space
	batch *Batch
}

func erase(s space) part {
	var b Batch
	b.DeleteRange(nil, nil)
	return part{s, &b}
}

// prepare copies parts, and returns a call that applies them atomically.
func (db *DB) prepare(durable bool, parts ...part) func() error {
	return db.engine.prepare(durable && !db.temporary, parts)
}

// write applies parts atomically.
func (db *DB) write(ctx context.Context, durable bool, parts ...part) error {
	err := db.disk.do(ctx, db.prepare(durable, parts...))
	db.mu.Lock()
	defer db.mu.Unlock()
	db.refreshLocked()
	return err
}

// refreshLocked drops the views of all stores. That of an idle store would keep the old files and memtables of the others.
func (db *DB) refreshLocked() {
	for _, l := range db.stores {
		l.mu.Lock()
		l.refreshLocked()
		l.mu.Unlock()
	}
}

// scan yields what was last written to a space, from a key on.
func (db *DB) scan(s space, from []byte, yield func(key, value []byte) bool) error {
	it, err := db.engine.newIterator(s.bounds(from, nil))
	if err != nil {
		return err
	}
	return iterate(it, yield)
}

// iterate yields the keys of an iterator without their space, and closes it.
func iterate(it iterator, yield func(key, value []byte) bool) error {
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.ValueAndErr()
		if err != nil || !yield(it.Key()[spaceBytes:], value) {
			return cmp.Or(err, it.Close())
		}
	}
	return it.Close()
}
