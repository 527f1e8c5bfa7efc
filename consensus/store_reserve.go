package consensus

import (
	"syscall"

	"go.etcd.io/bbolt"

	"weir/internal/base/platform"
)

const (
	// minReserveBytes is the minimum disk space that a store keeps allocated beyond its last page. It is enough for a few
	// hundred checkpoints. The reserve matters because a write that runs out of space terminates the process. Any results
	// of expensive calls that the node's roles still hold in memory are then lost.
	minReserveBytes = 256 << 10
	// voterFileBytes is the minimum total allocation for a voter's store. Pipelines keep running while the voter's
	// disk is full, so the file must hold all checkpoints between two snapshots. After a snapshot, their pages are
	// reused.
	voterFileBytes = 4 << 20
	// freeSpaceFactor is how many times voterFileBytes must be free before a voter allocates that much.
	freeSpaceFactor = 4
)

// reserveSpace preallocates disk space for the store's file, so that the node survives if something else fills the
// disk. It runs after every write, so a failure is retried by the next one. The caller holds s.writeMu.
func (s *Store) reserveSpace() {
	var size int64
	var isVoter bool
	err := s.db.View(func(tx *bbolt.Tx) error {
		size = tx.Size()
		first, _ := tx.Bucket(bucketLog).Cursor().First()
		isVoter = first != nil // Only a voter stores log entries.
		return nil
	})
	if isVoter && s.reservedBytes < voterFileBytes && freeDiskBytes(s.path) >= freeSpaceFactor*voterFileBytes && platform.Preallocate(s.path, voterFileBytes) {
		s.reservedBytes = voterFileBytes
	}
	if err != nil || size+minReserveBytes <= s.reservedBytes {
		return
	}
	size += 2 * minReserveBytes
	if platform.Preallocate(s.path, size) {
		s.reservedBytes = size
	}
}

// freeDiskBytes returns the free space on the file system of path, or 0 if it is unknown.
func freeDiskBytes(path string) uint64 {
	var stat syscall.Statfs_t
	if syscall.Statfs(path, &stat) != nil {
		return 0
	}
	return uint64(stat.Bavail) * uint64(stat.Bsize)
}
