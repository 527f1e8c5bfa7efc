package consensus

import (
	"syscall"

	"go.etcd.io/bbolt"

	"weir/internal/base/platform"
)

const (
	// reserveBytes is the disk space that a store keeps allocated beyond its last page, at least. It is enough for some hundred
	// checkpoints. A write that finds no room ends the process, and loses the answers that wait in its memory.
	reserveBytes = 256 << 10
	// voterBytes is the least that a voter keeps allocated in all. Pipelines go on while its disk is full, so that must hold the
	// checkpoints between two snapshots, whose pages are then used again.
	voterBytes = 4 << 20
	// voterShare keeps a voter from taking more than that part of the free space for it.
	voterShare = 4
)

// reserve renews the store's reserve. If that fails, the next write tries again. The caller holds s.writing.
func (s *Store) reserve() {
	var size int64
	var votes bool
	err := s.db.View(func(tx *bbolt.Tx) error {
		size = tx.Size()
		first, _ := tx.Bucket(bucketLog).Cursor().First()
		votes = first != nil
		return nil
	})
	if votes && s.reservedBytes < voterBytes && freeBytes(s.path) >= voterShare*voterBytes && platform.Preallocate(s.path, voterBytes) {
		s.reservedBytes = voterBytes
	}
	if err != nil || size+reserveBytes <= s.reservedBytes {
		return
	}
	size += 2 * reserveBytes
	if platform.Preallocate(s.path, size) {
		s.reservedBytes = size
	}
}

// freeBytes returns the room on the disk of a file, or 0 if that is unknown.
func freeBytes(path string) uint64 {
	var room syscall.Statfs_t
	if syscall.Statfs(path, &room) != nil {
		return 0
	}
	return uint64(room.Bavail) * uint64(room.Bsize)
}
