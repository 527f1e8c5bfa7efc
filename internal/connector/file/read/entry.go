package read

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
	Fingerprint        // taken before the file was read; statHash is 0 unless it was read to its end
	size        int64  // bytes of text that were read, from the start
	CRC         uint32 // CRC-32C of that text
	// rotationIdentity recognizes the file after a log rotation has renamed it, say from app.log to app.log.1. It has
	// hashes of the inode and of the original path.
	rotationIdentity
	// eventOverlap matters only for a log file that interleaves the lines of stdout and stderr, and whose lines are joined
	// into multi-line events such as stack traces. The events of the two streams can overlap, so an emitted event may
	// include lines that come after the first e.size bytes. eventOverlap says, for each stream, how many bytes further
	// such lines extend, so that they are not emitted again. It is zero for all other files.
	eventOverlap text.ConsumedAhead
}

// Fingerprint shows that a file is unchanged, without reading it.
type Fingerprint struct {
	pathHash uint64 // hash of the file's path
	ctime    int64  // inode change time, in Unix nanoseconds
	statHash uint32 // hash of inode, size and mtime, all of which survive a rename
}

func (fp Fingerprint) hash() uint64 {
	var b [8 + 8 + 4]byte
	binary.LittleEndian.PutUint64(b[:], fp.pathHash)
	binary.LittleEndian.PutUint64(b[8:], uint64(fp.ctime))
	binary.LittleEndian.PutUint32(b[16:], fp.statHash)
	return hash64(b[:])
}

// rotationIdentity holds the properties of a file that survive a log rotation.
type rotationIdentity struct {
	inodeHash   uint32 // hash of inode and birth time; 0 if the file system has no birth times
	logPathHash uint32 // hash of the log's path, such as app.log for app.log.1; 0 if the name is not that of a rotation
}

// fileID identifies a file regardless of its name. Inodes are reused, so it includes the birth time.
type fileID struct {
	inode     uint64
	birthTime int64 // the negated device number if the file system has no birth times
}

// hash returns the value for rotationIdentity.inodeHash.
func (id fileID) hash() uint32 {
	if id.birthTime <= 0 {
		return 0
	}
	// Setting the lowest bit keeps the hash from being 0, which means unknown.
	return crc32.ChecksumIEEE(fmt.Append(nil, id.inode, id.birthTime)) | 1
}

// fileIdentity returns a value that identifies the entry's file across renames, or 0 if nothing is known. It is the hash
// of the inode if the entry has one, and otherwise the hash of the file's metadata.
func (e Entry) fileIdentity() uint64 {
	return cmp.Or(uint64(e.inodeHash)<<32, uint64(e.statHash))
}

// isNewerThan reports whether e comes from a later read of its file than other.
func (e Entry) isNewerThan(other Entry) bool {
	return cmp.Or(cmp.Compare(e.ctime, other.ctime), cmp.Compare(e.size, other.size)) > 0
}

// hashPath returns the key under which a history stores a file. Histories hold no paths.
func hashPath(path string) uint64 {
	h := fnv.New64a()
	_, _ = io.WriteString(h, path) // Writing to a hash cannot fail.
	return h.Sum64()
}

func hash64(b []byte) uint64 {
	sum := sha256.Sum256(b)
	return binary.LittleEndian.Uint64(sum[:])
}
