package cachestore

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"weir/internal/exitcode"
	"weir/internal/state/store"
	"weir/topology"
)

// DirName is the name of a store in a data directory.
const DirName = "answers"

// DirPath returns the path of the store in a data directory, or "" if that is "".
func DirPath(dataDir string) string {
	if dataDir == "" {
		return ""
	}
	return filepath.Join(dataDir, DirName)
}

// holderFile is locked by the node that has opened the store, and has its name. The kernel unlocks it when that node dies.
const holderFile = "holder"

var errNotHolder = errors.New("this node does not have the store of answers")

// directory is the store in Config.Dir. It is opened at its first use, and made at the first write.
type directory struct {
	service *Service
	trouble atomic.Pointer[store.Trouble] // It is nil until the disk has had one.

	mu     sync.Mutex // It is held while the store opens, which all callers must wait for.
	lock   *os.File   // It is nil unless this node is the holder.
	db     *store.DB
	open   *keeper
	broken error
}

// holder returns the node that has the store, and makes this one that node if none has. It returns "" if there is no store, or if
// another node is just taking it.
func (d *directory) holder(create bool) topology.NodeID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.holderLocked(create)
}

// exists reports whether the store was made.
func (d *directory) exists() bool { return exists(d.service.cfg.Dir) }

func exists(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, holderFile))
	return dir != "" && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR)
}

func (d *directory) holderLocked(create bool) topology.NodeID {
	cfg := &d.service.cfg
	if d.lock != nil || d.broken != nil {
		return cfg.Self
	}
	if cfg.Dir == "" || d.service.life.Err() != nil || !create && !d.exists() {
		return ""
	}
	lock, err := lockDir(cfg.Dir, cfg.Self)
	if !store.IsDiskFull(err) {
		d.noteTrouble("")
	}
	switch {
	case errors.Is(err, syscall.EWOULDBLOCK):
		name, _ := os.ReadFile(filepath.Join(cfg.Dir, holderFile)) // The caller tries again.
		return topology.NodeID(name)
	case store.IsDiskFull(err):
		d.noteTrouble(store.DiskFull)
		return ""
	case err != nil:
		d.broken = exitcode.Errorf(exitcode.Disk, "keep answers: %w", err)
	}
	d.lock = lock
	return cfg.Self
}

func (d *directory) noteTrouble(trouble store.Trouble) { d.trouble.Store(&trouble) }

func lockDir(dir string, self topology.NodeID) (*os.File, error) {
	err := os.MkdirAll(dir, 0o700)
	if err != nil {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(dir, holderFile), os.O_RDWR|os.O_CREATE, 0o600)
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

// keeper returns the keeper for a request, or nil if there is no store and the request needs none. A store that has failed ends the
// service as soon as a remembered answer is needed: calls would wait for ever. A journal is just missed.
func (d *directory) keeper(o op) (*keeper, error) {
	s := d.service
	d.mu.Lock()
	defer d.mu.Unlock()
	if !o.creates() && !d.exists() {
		return nil, nil
	}
	if s.life.Err() != nil || d.holderLocked(true) != s.cfg.Self || d.lock == nil && d.broken == nil {
		return nil, errNotHolder
	}
	if d.open == nil && d.broken == nil {
		d.broken = d.openLocked()
	}
	err := d.broken
	if err == nil {
		err = context.Cause(d.open.life)
	}
	if err != nil && o.remembers() && s.cfg.OfRun {
		s.end(err)
	}
	return d.open, err
}

func (d *directory) openLocked() error {
	s := d.service
	db, local, err := openStore(store.Config{Dir: s.cfg.Dir, NoSync: s.cfg.NoSync, Log: s.cfg.Log, Troubled: d.noteTrouble})
	if err != nil {
		s.cfg.Log.Warn("answers cannot be kept", "err", err)
		return err
	}
	d.db = db
	d.open = newKeeper(s.life, local)
	s.spawn(d.open.run)
	return nil
}

func openStore(cfg store.Config) (*store.DB, *store.Local, error) {
	db, err := store.OpenDB(cfg)
	if err != nil {
		return nil, nil, err
	}
	local, err := db.Store(DirName)
	if err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	return db, local, nil
}

// close lets another node take the store. The service's goroutines have ended.
func (d *directory) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.db != nil {
		_ = d.db.Close() // Each commit was synced.
	}
	if d.lock != nil {
		d.lock.Close()
	}
}

// DeleteResponses removes the remembered answers of a role from the store of a run, while no node has it. It also removes those of the deciders,
// which the role may have used under another name.
func DeleteResponses(dir, role string, deciders ...[deciderBytes]byte) error {
	return edit(dir, func(s store.Store, b *store.Batch) error { return forget(s, b, roleName("", role), concat(deciders)) })
}

// DeleteJournal removes all but the remembered answers from the store of a run, while no node has it.
func DeleteJournal(dir string) error {
	all := tableJournal.key(nil)
	return edit(dir, func(s store.Store, b *store.Batch) error { return drop(s, b, all, store.PrefixEnd(all)) })
}

func concat(deciders [][deciderBytes]byte) (all []byte) {
	for _, decider := range deciders {
		all = slices.Concat(all, decider[:])
	}
	return all
}

// edit makes one commit, if there is a store.
func edit(dir string, change func(store.Store, *store.Batch) error) error {
	if !exists(dir) {
		return nil
	}
	lock, err := lockDir(dir, "")
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return exitcode.Errorf(exitcode.Busy, "a node still uses the answers in %s: stop it first", dir)
	}
	if err != nil {
		return exitcode.Errorf(exitcode.Disk, "open the stored answers: %w", err)
	}
	defer lock.Close()
	db, local, err := openStore(store.Config{Dir: dir})
	if err != nil {
		return err
	}
	var b store.Batch
	err = checkFormat(local)
	if err == nil {
		err = change(local, &b)
	}
	if err == nil {
		now, cancel := context.WithCancel(context.Background())
		cancel() // The commit is made all the same, but does not wait for room.
		err = local.Commit(now, &b)
	}
	return errors.Join(err, db.Close())
}
