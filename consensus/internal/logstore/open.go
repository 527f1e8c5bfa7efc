package logstore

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
	"weir/internal/base/simdisk"
	"weir/internal/base/wait"
	"weir/internal/formatversion"
)

// Opening a Store verifies the checksum of every value, and copies the values into a new bbolt file that replaces the
// old one. Most of bbolt's own structures, such as its tree pages, have no checksum and could be corrupt without notice.
// The copy rebuilds them, and also compacts the file.

// flockTimeout is how long bbolt waits for its flock(2) on the file. The lock should always be free, because the node
// has locked the data directory. With a timeout of 0, bbolt would wait forever.
const flockTimeout = time.Second

// StoreConfig configures a Store, the file that holds a node's raft log and its copy of the cluster's State.
type StoreConfig struct {
	Path   string
	NoSync bool // skip fsync, so a machine crash may lose data; for the simulator
	// Broken is the failure callback. It is called once, from any goroutine, when a write has failed or timed out. It should
	// exit the process, because an orderly shutdown may be impossible: a goroutine in a hung system call never returns, and
	// raft panics if it cannot persist its term. If Broken is nil, Consensus.Run returns the error, unless one of these
	// happens.
	Broken func(error)
	// Commit, if not nil, wraps each write to the file, which it performs by calling next. Calls are serialized. The
	// simulator uses it to inject torn writes.
	Commit func(path string, next func() error) error
}

// Open opens or creates a store. It rejects a store that is corrupt or was written by a newer release.
func Open(c StoreConfig) (*Store, error) {
	db, err := verifyAndRewrite(c)
	if err != nil {
		return nil, &StoreError{Path: c.Path, Err: describeDiskError(c.Path, err), Newer: errors.Is(err, errNewerFormat)}
	}
	return &Store{db: db, path: c.Path, noSync: c.NoSync, onFailure: c.Broken, wrapCommit: c.Commit,
		failed: make(chan struct{}), writeLock: wait.NewMutex(), fileLock: wait.NewMutex(), mayHaveBacklogFiles: true}, nil
}

// verifyAndRewrite replaces the store's file with a new one that holds the same values, and returns the new database.
func verifyAndRewrite(c StoreConfig) (*bbolt.DB, error) {
	tmpPath := c.Path + ".new"
	if err := os.Remove(tmpPath); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	db, err := bbolt.Open(tmpPath, 0o600, &bbolt.Options{
		NoSync:  c.NoSync || simdisk.Contains(c.Path), // The simulator waits in c.Commit.
		Timeout: flockTimeout, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType, NoStatistics: true,
	})
	if err != nil {
		return nil, err
	}
	err = db.Update(createBuckets)
	if err == nil {
		err = copyVerified(c.Path, db)
	}
	if err == nil {
		err = atomicfile.Rename(tmpPath, c.Path, !c.NoSync)
	}
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// createBuckets initializes an empty store. bucketLog holds the raft log, bucketStable raft's term and vote, and
// bucketNode the node's own values, such as the format version. bucketSum holds the store's digest: the number of
// values in the other buckets, and the sum of their checksums.
func createBuckets(tx *bbolt.Tx) error {
	for _, bucket := range [][]byte{bucketSum, bucketLog, bucketStable, bucketNode} {
		if _, err := tx.CreateBucket(bucket); err != nil {
			return err
		}
	}
	if err := (storeDigest{}).write(tx); err != nil {
		return err
	}
	return putValue(tx, bucketNode, keyVersion, encodeUint64(formatversion.RaftStore))
}

var errNewerFormat = errors.New("it was written by a newer weir")

// copyVerified verifies the store at path, if it exists, and copies its values into db.
func copyVerified(path string, db *bbolt.DB) (err error) {
	if err := checkMetaPages(path); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // A corrupt page number can point outside the mapped file.
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", ErrDamaged, r)
		}
	}()
	old, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: flockTimeout, ReadOnly: true, NoStatistics: true})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	defer func() { err = errors.Join(err, old.Close()) }()
	return old.View(func(from *bbolt.Tx) error {
		if err := checkVersion(from); err != nil {
			return err
		}
		return db.Update(func(to *bbolt.Tx) error { return copyBuckets(from, to) })
	})
}

// copyBuckets copies all values and verifies their checksums. It then compares the digests of both stores, which
// reveals missing values.
func copyBuckets(from, to *bbolt.Tx) error {
	for _, name := range [][]byte{bucketNode, bucketStable, bucketLog} {
		bucket := from.Bucket(name)
		if bucket == nil {
			return fmt.Errorf("%w: %s is missing", ErrDamaged, name)
		}
		err := bucket.ForEach(func(k, stored []byte) error {
			value, err := verifyChecksum(k, stored)
			if err != nil {
				return err
			}
			return putValue(to, name, k, value)
		})
		if err != nil {
			return err
		}
	}
	want, err := readDigest(from)
	if err != nil {
		return err
	}
	if got, err := readDigest(to); err != nil || got != want {
		return fmt.Errorf("%w: values are missing (%v)", ErrDamaged, err)
	}
	return nil
}

func checkVersion(tx *bbolt.Tx) error {
	if tx.Bucket(bucketNode) == nil || tx.Bucket(bucketSum) == nil {
		return fmt.Errorf("%w: it is not a store", ErrDamaged)
	}
	b, err := getValue(tx, bucketNode, keyVersion)
	switch {
	case err != nil:
		return fmt.Errorf("%w: version: %w", ErrDamaged, err)
	case len(b) != 8:
		return fmt.Errorf("%w: its version has %d bytes", ErrDamaged, len(b))
	case binary.BigEndian.Uint64(b) > formatversion.RaftStore:
		return fmt.Errorf("%w: its format is %d, this one reads %d", errNewerFormat, binary.BigEndian.Uint64(b), formatversion.RaftStore)
	}
	return nil
}

// The layout of bbolt's two meta pages, in bytes (see internal/common/meta.go in bbolt). Offsets are relative to the
// end of the page header.
const (
	pageHeaderBytes     = 16
	metaPageSizeOffset  = 8
	metaPageCountOffset = 40 // number of pages in use
	metaChecksumOffset  = 56 // FNV-1a hash of all preceding bytes
	metaBytes           = 64
)

// checkMetaPages returns an error if either of bbolt's two meta pages is corrupt, or if the file is truncated. If the
// newer meta page is corrupt, bbolt silently falls back to the older one, which could make the node forget its last
// vote. A power failure cannot corrupt a meta page, because its contents fit into one sector.
func checkMetaPages(path string) error {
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
	offset := int64(0)
	for range 2 {
		b := make([]byte, metaBytes)
		if _, err := f.ReadAt(b, offset+pageHeaderBytes); err != nil {
			return fmt.Errorf("%w: it ends in its first pages", ErrDamaged)
		}
		hash := fnv.New64a()
		hash.Write(b[:metaChecksumOffset])
		if hash.Sum64() != binary.NativeEndian.Uint64(b[metaChecksumOffset:]) {
			return fmt.Errorf("%w: one of its first pages does not match its checksum", ErrDamaged)
		}
		pageSize := int64(binary.NativeEndian.Uint32(b[metaPageSizeOffset:]))
		if pages := int64(binary.NativeEndian.Uint64(b[metaPageCountOffset:])); info.Size() < pages*pageSize {
			return fmt.Errorf("%w: it has %d of %d bytes", ErrDamaged, info.Size(), pages*pageSize)
		}
		offset = pageSize
	}
	return nil
}

// describeDiskError strips the path from err, since StoreError already includes it. If the disk is full, it adds the
// amount of free space.
func describeDiskError(path string, err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	var stat syscall.Statfs_t
	if !errors.Is(err, syscall.ENOSPC) || syscall.Statfs(filepath.Dir(path), &stat) != nil {
		return err
	}
	return fmt.Errorf("%w (%d bytes are free)", err, stat.Bavail*uint64(stat.Bsize))
}
