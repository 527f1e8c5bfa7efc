package filepos

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"io"

	"weir/internal/connector/text"
)

// Entry records how much of one file was read.
type Entry struct {
	Fingerprint        // taken before the file was read; StatHash is 0 unless it was read to its end
	Size        int64  // bytes of text that were read, from the start
	CRC         uint32 // CRC-32C of that text
	// RotationIdentity recognizes the file after a log rotation has renamed it, say from app.log to app.log.1. It has
	// hashes of the inode and of the original path.
	RotationIdentity
	// EventOverlap matters only for a log file that interleaves the lines of stdout and stderr, and whose lines are joined
	// into multi-line events such as stack traces. The events of the two streams can overlap, so an emitted event may
	// include lines that come after the first e.size bytes. EventOverlap says, for each stream, how many bytes further
	// such lines extend, so that they are not emitted again. It is zero for all other files.
	EventOverlap text.ConsumedAhead
}

// Fingerprint shows that a file is unchanged, without reading it.
type Fingerprint struct {
	PathHash uint64 // hash of the file's path
	Ctime    int64  // inode change time, in Unix nanoseconds
	StatHash uint32 // hash of inode, size and mtime, all of which survive a rename
}

// Hash returns the value that stands for the fingerprint in digests and in the file table.
func (fp Fingerprint) Hash() uint64 {
	var b [8 + 8 + 4]byte
	binary.LittleEndian.PutUint64(b[:], fp.PathHash)
	binary.LittleEndian.PutUint64(b[8:], uint64(fp.Ctime))
	binary.LittleEndian.PutUint32(b[16:], fp.StatHash)
	return Hash64(b[:])
}

// RotationIdentity holds the properties of a file that survive a log rotation.
type RotationIdentity struct {
	InodeHash   uint32 // hash of inode and birth time; 0 if the file system has no birth times
	LogPathHash uint32 // hash of the log's path, such as app.log for app.log.1; 0 if the name is not that of a rotation
}

// FileID identifies a file regardless of its name. Inodes are reused, so it includes the birth time.
type FileID struct {
	Inode     uint64
	BirthTime int64 // the negated device number if the file system has no birth times
}

// Hash returns the value for RotationIdentity.InodeHash.
func (id FileID) Hash() uint32 {
	if id.BirthTime <= 0 {
		return 0
	}
	// Setting the lowest bit keeps the hash from being 0, which means unknown.
	return crc32.ChecksumIEEE(fmt.Append(nil, id.Inode, id.BirthTime)) | 1
}

// FileIdentity returns a value that identifies the entry's file across renames, or 0 if nothing is known. It is the hash
// of the inode if the entry has one, and otherwise the hash of the file's metadata.
func (e Entry) FileIdentity() uint64 {
	return cmp.Or(uint64(e.InodeHash)<<32, uint64(e.StatHash))
}

// IsNewerThan reports whether e comes from a later read of its file than other.
func (e Entry) IsNewerThan(other Entry) bool {
	return cmp.Or(cmp.Compare(e.Ctime, other.Ctime), cmp.Compare(e.Size, other.Size)) > 0
}

// HashPath returns the key under which a history stores a file. Histories hold no paths.
func HashPath(path string) uint64 {
	h := fnv.New64a()
	_, _ = io.WriteString(h, path) // Writing to a hash cannot fail.
	return h.Sum64()
}

// Hash64 returns the first 8 bytes of the SHA-256 of b.
func Hash64(b []byte) uint64 {
	sum := sha256.Sum256(b)
	return binary.LittleEndian.Uint64(sum[:])
}
