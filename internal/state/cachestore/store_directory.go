package cachestore

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"

	"weir/internal/base/varint"
	"weir/internal/base/wait"
	"weir/internal/failure/exitcode"
	"weir/internal/state/store"
	"weir/topology"
)

// DirName is the name of the store's subdirectory in a data directory. Messages call the cached responses "answers".
const DirName = "answers"

// DirPath returns the path of the store in a data directory, or "" if dataDir is empty.
func DirPath(dataDir string) string {
	if dataDir == "" {
		return ""
	}
	return filepath.Join(dataDir, DirName)
}

// lockFileName is the file that the store's owner locks and writes its node ID to. The kernel releases the lock when
// that node dies.
const lockFileName = "holder"

var errNotOwner = errors.New("this node does not have the response store")

// directoryStore is the store of cached responses and output journals in Config.Dir. Several nodes on one machine may
// share the directory, so they elect an owner with flock(2). The owner opens the database and serves the others. If it
// dies, the next node that needs the store takes over. The store is opened on first use, and created on the first
// write.
type directoryStore struct {
	service     *Service                         // this node's service for the response cache and the output journal, which uses the store
	diskProblem atomic.Pointer[store.DiskStatus] // such as a full disk; "" or nil if there is none

	mu      wait.Mutex // protects the fields below; held while the store opens, which all callers must wait for
	lock    *os.File   // nil unless this node is the owner
	db      *store.DB
	server  *storeServer // executes the requests of all nodes on db; nil until the store is open
	openErr error        // why the store could not be locked or opened
}

// findOrBecomeOwner returns the node that owns the store, and makes this node the owner if there is none. It returns "" if
// there is no store and create is false, if the disk is full, or if another node is in the middle of taking over.
func (d *directoryStore) findOrBecomeOwner(create bool) topology.NodeID {
	defer d.mu.Acquire()()
	return d.findOrBecomeOwnerLocked(create)
}

// exists reports whether the store has been created.
func (d *directoryStore) exists() bool { return storeExists(d.service.cfg.Dir) }

func storeExists(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, lockFileName))
	return dir != "" && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR)
}

func (d *directoryStore) findOrBecomeOwnerLocked(create bool) topology.NodeID {
	cfg := &d.service.cfg
	// A node that has failed to lock or open the store also names itself, so that requests come to it and get that error.
	if d.lock != nil || d.openErr != nil {
		return cfg.Self
	}
	if cfg.Dir == "" || d.service.ctx.Err() != nil || !create && !d.exists() {
		return ""
	}
	lock, err := lockDir(cfg.Dir, cfg.Self)
	if !store.IsDiskFull(err) {
		d.setDiskProblem("")
	}
	switch {
	case errors.Is(err, syscall.EWOULDBLOCK):
		name, _ := os.ReadFile(filepath.Join(cfg.Dir, lockFileName)) // on an error, the caller retries
		return topology.NodeID(name)
	case store.IsDiskFull(err):
		d.setDiskProblem(store.DiskFull)
		return ""
	case err != nil:
		d.openErr = exitcode.Errorf(exitcode.Disk, "store responses: %w", err)
	}
	d.lock = lock
	return cfg.Self
}

func (d *directoryStore) setDiskProblem(problem store.DiskStatus) { d.diskProblem.Store(&problem) }

// lockDir creates and locks the lock file without blocking, and writes self to it. Closing the file releases the lock.
func lockDir(dir string, self topology.NodeID) (*os.File, error) {
	err := os.MkdirAll(dir, 0o700)
	if err != nil {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(dir, lockFileName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		_, err = f.WriteString(string(self))
	}
	if err == nil {
		err = f.Truncate(int64(len(self)))
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// serverFor returns the server for a request of the kind op, opening the store if necessary. It returns nil if no store
// exists and the request does not create one.
//
// If the store has failed, a request for the output journal merely gets the error. A request for the response cache also
// stops this node's Service with it, because the roles that need the cache would otherwise wait forever.
func (d *directoryStore) serverFor(op opcode) (*storeServer, error) {
	s := d.service
	defer d.mu.Acquire()()
	if !op.createsStore() && !d.exists() {
		return nil, nil
	}
	if s.ctx.Err() != nil || d.findOrBecomeOwnerLocked(true) != s.cfg.Self || d.lock == nil && d.openErr == nil { // true: create the store if it is missing
		return nil, errNotOwner
	}
	if d.server == nil && d.openErr == nil {
		d.openErr = d.openLocked()
	}
	err := d.openErr
	if err == nil {
		err = context.Cause(d.server.ctx)
	}
	// OfRun is set if the directory belongs to a single run. Only then does it hold a response cache.
	if err != nil && op.needsCache() && s.cfg.OfRun {
		s.cancel(err)
	}
	return d.server, err
}

// lacksChunks reports whether this node has the store open, and knows without a read that a record has no chunks in it.
func (d *directoryStore) lacksChunks(recordKey []byte) bool {
	defer d.mu.Acquire()()
	return d.server != nil && d.server.storedChunks.excludes(recordKey)
}

func (d *directoryStore) openLocked() error {
	s := d.service
	catalog, err := LoadCatalog(s.cfg.Dir)
	if err != nil {
		return err
	}
	// The database calls Troubled when a disk problem starts or ends.
	db, kv, err := openStore(store.Config{
		Dir: s.cfg.Dir, NoSync: s.cfg.NoSync, Log: s.cfg.Log, Troubled: d.setDiskProblem,
		ShortLived: len(catalog.Roles) == 0, // No role remembers its responses, so there are only output journals.
	})
	if err != nil {
		s.cfg.Log.Warn("cannot store responses", "err", err)
		return err
	}
	d.db = db
	d.server = newStoreServer(s.ctx, kv)
	d.server.aliases = catalog.Aliases
	d.server.storedChunks.initialize(kv)
	s.spawn(d.server.commitLoop)
	return nil
}

// openStore opens the database, and returns it together with the one named key-value store in it that holds all data.
func openStore(cfg store.Config) (*store.DB, *store.Local, error) {
	db, err := store.OpenDB(cfg)
	if err != nil {
		return nil, nil, err
	}
	kv, err := db.Store(DirName)
	if err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	return db, kv, nil
}

// close releases the store, so that another node can take it over. The service's goroutines must have exited.
func (d *directoryStore) close() {
	defer d.mu.Acquire()()
	if d.db != nil {
		_ = d.db.Close() // every commit was already synced
	}
	if d.lock != nil {
		d.lock.Close()
	}
}

// DeleteResponses deletes a role's cached responses from the store of a run, which no node may have open.
//
// Responses are stored under a fingerprint, a hash of the role's command and files, and not under its name. A renamed role
// may therefore use responses that were stored for its old name. To delete those too, pass the role's fingerprints.
func DeleteResponses(dir, role string, fingerprints ...[digestBytes]byte) error {
	return updateOffline(dir, func(s store.Store, b *store.Batch) error {
		return deleteRoleResponses(s, b, scopedRoleName("", role), concatFingerprints(fingerprints)) // "": a run's store has only one pipeline
	})
}

// DeleteJournal deletes the output journal from the store of a run, which no node may have open. It keeps the cached
// responses.
func DeleteJournal(dir string) error {
	all := prefixJournal.key(nil)
	return updateOffline(dir, func(s store.Store, b *store.Batch) error { return deleteRange(s, b, all, store.PrefixEnd(all)) })
}

// DeleteRoleJournal is DeleteJournal for the chunks of one role.
func DeleteRoleJournal(dir, role string) error {
	const recordIDFields = 5
	all, name := prefixJournal.key(nil), varint.AppendBytes(nil, role)
	nameOffset := len(all) + len(journalKey("", make([]uint64, recordIDFields)...)) + digestBytes
	return updateOffline(dir, func(s store.Store, b *store.Batch) error {
		return s.Scan(all, store.PrefixEnd(all), func(key, _ []byte) bool {
			if len(key) > nameOffset && bytes.HasPrefix(key[nameOffset:], name) {
				b.Delete(key)
			}
			return true
		})
	})
}

func concatFingerprints(fingerprints [][digestBytes]byte) (all []byte) {
	for _, fingerprint := range fingerprints {
		all = slices.Concat(all, fingerprint[:])
	}
	return all
}

// updateOffline locks and opens the store in dir, and commits the batch that change builds. It does nothing if there is
// no store.
func updateOffline(dir string, change func(store.Store, *store.Batch) error) error {
	if !storeExists(dir) {
		return nil
	}
	lock, err := lockDir(dir, "")
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return exitcode.Errorf(exitcode.Busy, "a node still uses the responses in %s: stop it first", dir)
	}
	if err != nil {
		return exitcode.Errorf(exitcode.Disk, "open the stored responses: %w", err)
	}
	defer lock.Close()
	db, kv, err := openStore(store.Config{Dir: dir})
	if err != nil {
		return err
	}
	var b store.Batch
	err = checkFormat(kv)
	if err == nil {
		err = change(kv, &b)
	}
	if err == nil && b.Size() > 0 {
		err = commitOffline(kv, &b)
	}
	return errors.Join(err, db.Close())
}

// commitOffline commits b without waiting for disk space.
func commitOffline(s store.Store, b *store.Batch) error {
	cancelled, cancel := context.WithCancel(context.Background())
	cancel() // the commit is still attempted
	return s.Commit(cancelled, b)
}
