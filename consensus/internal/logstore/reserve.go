package logstore

import (
	"syscall"

	"go.etcd.io/bbolt"

	"weir/internal/base/platform"
)

const (
	// minReserveBytes is the minimum disk space that stays allocated beyond the last page of a Store, the bbolt file in which
	// a node keeps its Raft data. It is enough for a few hundred checkpoints. The reserve matters because a write that runs
	// out of space terminates the process. The node's roles would then lose the outputs that they hold only in memory, and
	// would have to repeat the calls, perhaps to a paid API, that produced them.
	minReserveBytes = 256 << 10
	// minVoterFileBytes is the minimum total allocation for a voter's Store. Pipelines keep running while the voter's disk is
	// full, and each of their checkpoints adds an entry to the Raft log. The file must hold all entries until the next
	// snapshot truncates the log, after which their pages are reused.
	minVoterFileBytes = 4 << 20
	// A voter allocates minVoterFileBytes only if the disk has minFreeSpaceFactor times that much free.
	minFreeSpaceFactor = 4
)

// reserveSpace preallocates disk space for the store's file, so that the node survives if something else fills the
// disk. It runs after every write, so a failure is retried by the next one. The caller holds s.writeLock.
func (s *Store) reserveSpace() {
	var size int64
	var isVoter bool
	err := s.db.View(func(tx *bbolt.Tx) error {
		size = tx.Size()
		first, _ := tx.Bucket(bucketLog).Cursor().First()
		isVoter = first != nil // Only a voter stores log entries.
		return nil
	})
	if isVoter && s.reservedBytes < minVoterFileBytes && freeDiskBytes(s.path) >= minFreeSpaceFactor*minVoterFileBytes && platform.Preallocate(s.path, minVoterFileBytes) {
		s.reservedBytes = minVoterFileBytes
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
