package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"syscall"
	"time"

	"go.etcd.io/bbolt"

	"weir/internal/base/atomicfile"
)

// To open a store, the program checks all values and copies them into a new file. So it never uses bbolt's own data from the old file,
// most of which have no checksum, and the file shrinks.

// lockWait is how long bbolt waits for its own lock on a file. The lock is free, because the node has locked the data dir. With 0,
// bbolt would wait for ever.
const lockWait = time.Second

// StoreConfig describes a store.
type StoreConfig struct {
	Path   string
	NoSync bool // do not wait for the disk, so a crash of the machine may lose data; for the simulator
	// Broken is called once, from any goroutine, when a write has failed. It should end the process: a call that hangs in the kernel
	// cannot be joined, and raft panics if it cannot write its term. nil = Run returns the error, if it can
	Broken func(error)
	// Commit is called in place of each write to the file, which is next, one at a time. The simulator tears writes there; nil = none
	Commit func(path string, next func() error) error
}

// OpenStore opens a store, or creates it. It refuses a store that is damaged or was written by a newer program.
func OpenStore(c StoreConfig) (*Store, error) {
	db, err := openFile(c)
	if err != nil {
		return nil, &StoreError{Path: c.Path, Err: diskError(c.Path, err), Newer: errors.Is(err, errNewer)}
	}
	return &Store{db: db, path: c.Path, broken: c.Broken, commit: c.Commit, failed: make(chan struct{}), filing: make(turn, 1), hasFiles: true}, nil
}

// openFile replaces the file by a new one with the same values.
func openFile(c StoreConfig) (*bbolt.DB, error) {
	fresh := c.Path + ".new"
	if err := os.Remove(fresh); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	db, err := bbolt.Open(fresh, 0o600, &bbolt.Options{
		Timeout: lockWait, NoSync: c.NoSync, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType, NoStatistics: true,
	})
	if err != nil {
		return nil, err
	}
	err = db.Update(makeBuckets)
	if err == nil {
		err = copyFrom(c.Path, db)
	}
	if err == nil {
		err = atomicfile.Rename(fresh, c.Path, !c.NoSync)
	}
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

func makeBuckets(tx *bbolt.Tx) error {
	for _, bucket := range [][]byte{bucketSum, bucketLog, bucketStable, bucketNode} {
		if _, err := tx.CreateBucket(bucket); err != nil {
			return err
		}
	}
	if err := (sum{}).write(tx); err != nil {
		return err
	}
	return put(tx, bucketNode, keyVersion, indexKey(storeVersion))
}

var errNewer = errors.New("it was written by a newer weir")

// copyFrom checks the store at path, if there is one, and copies it into db.
func copyFrom(path string, db *bbolt.DB) (err error) {
	if err := checkFirstPages(path); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // a wrong page number points outside of the file
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", ErrDamaged, r)
		}
	}()
	old, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: lockWait, ReadOnly: true, NoStatistics: true})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	defer func() { err = errors.Join(err, old.Close()) }()
	return old.View(func(from *bbolt.Tx) error {
		if err := checkVersion(from); err != nil {
			return err
		}
		return db.Update(func(to *bbolt.Tx) error { return copyAll(from, to) })
	})
}

func copyAll(from, to *bbolt.Tx) error {
	for _, name := range [][]byte{bucketNode, bucketStable, bucketLog} {
		bucket := from.Bucket(name)
		if bucket == nil {
			return fmt.Errorf("%w: %s is missing", ErrDamaged, name)
		}
		err := bucket.ForEach(func(k, sealed []byte) error {
			value, err := unseal(k, sealed)
			if err != nil {
				return err
			}
			return put(to, name, k, value)
		})
		if err != nil {
			return err
		}
	}
	was, err := sumOf(from)
	if err != nil {
		return err
	}
	if is, err := sumOf(to); err != nil || is != was {
		return fmt.Errorf("%w: values are missing (%v)", ErrDamaged, err)
	}
	return nil
}

func checkVersion(tx *bbolt.Tx) error {
	if tx.Bucket(bucketNode) == nil || tx.Bucket(bucketSum) == nil {
		return fmt.Errorf("%w: it is not a store", ErrDamaged)
	}
	b, err := get(tx, bucketNode, keyVersion)
	switch {
	case err != nil:
		return fmt.Errorf("%w: version: %w", ErrDamaged, err)
	case len(b) != 8:
		return fmt.Errorf("%w: its version has %d bytes", ErrDamaged, len(b))
	case binary.BigEndian.Uint64(b) > storeVersion:
		return fmt.Errorf("%w: its format is %d, this one reads %d", errNewer, binary.BigEndian.Uint64(b), storeVersion)
	}
	return nil
}

// bbolt's first two pages (internal/common, meta.go), in bytes.
const (
	pageHeader   = 16
	metaPageSize = 8  // offset of the page size
	metaPages    = 40 // offset of the number of pages in use
	metaSum      = 56 // offset of the FNV-1a of all bytes before it
	metaBytes    = 64
)

// checkFirstPages returns an error if one of bbolt's two meta pages is damaged or if pages are missing. If the newer meta page is
// damaged, bbolt itself uses the older one, and could so forget the last vote. A power cut does not damage a meta page, because it is
// in one sector.
func checkFirstPages(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.IsDir() {
		return errors.New("it is a directory, not a file")
	}
	at := int64(0)
	for range 2 {
		b := make([]byte, metaBytes)
		if _, err := f.ReadAt(b, at+pageHeader); err != nil {
			return fmt.Errorf("%w: it ends in its first pages", ErrDamaged)
		}
		hash := fnv.New64a()
		hash.Write(b[:metaSum])
		if hash.Sum64() != binary.NativeEndian.Uint64(b[metaSum:]) {
			return fmt.Errorf("%w: one of its first pages does not fit its checksum", ErrDamaged)
		}
		size := int64(binary.NativeEndian.Uint32(b[metaPageSize:]))
		if pages := int64(binary.NativeEndian.Uint64(b[metaPages:])); info.Size() < pages*size {
			return fmt.Errorf("%w: it has %d of %d bytes", ErrDamaged, info.Size(), pages*size)
		}
		at = size
	}
	return nil
}

// diskError removes the path from err, because StoreError has it, and adds the free space if the disk is full.
func diskError(path string, err error) error {
	if at, ok := errors.AsType[*fs.PathError](err); ok {
		err = at.Err
	}
	var room syscall.Statfs_t
	if !errors.Is(err, syscall.ENOSPC) || syscall.Statfs(filepath.Dir(path), &room) != nil {
		return err
	}
	return fmt.Errorf("%w (%d bytes are free)", err, room.Bavail*uint64(room.Bsize))
}
