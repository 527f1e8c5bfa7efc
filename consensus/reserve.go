package consensus

import (
	"go.etcd.io/bbolt"

	"weir/internal/base/platform"
)

// reserveBytes is the disk space that a store keeps allocated beyond its last page, at least. It is enough for some hundred checkpoints.
// While the disk is full, the roles that write there wait, and checkpoints cease. Without a reserve, the last of these would end the
// process, and lose the answers that wait in its memory.
const reserveBytes = 256 << 10

// reserve renews the store's reserve. If that fails, the next write tries again. The caller holds s.writing.
func (s *Store) reserve() {
	var size int64
	err := s.db.View(func(tx *bbolt.Tx) error {
		size = tx.Size()
		return nil
	})
	if err != nil || size+reserveBytes <= s.reservedBytes {
		return
	}
	size += 2 * reserveBytes
	if platform.Reserve(s.path, size) {
		s.reservedBytes = size
	}
}
