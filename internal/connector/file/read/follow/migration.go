package follow

import (
	"context"
	"encoding/binary"
	"strings"
	"time"

	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/readhistory"
	"weir/stream"
)

// This file has what a migration needs in order to carry a role's progress into or out of a following tap.

// Migrator returns the tap's position migrator. The runner finds it through this method.
func (t *followTap) Migrator() connector.PositionMigrator { return t.newMigrator(false) }

// Migrator returns the position migrator of a tap that can replay a journal.
func (t JournaledTap) Migrator() connector.PositionMigrator { return t.newMigrator(true) }

// Previous returns a tap that gives access to the journal and the offsets of a partition that was followed before an edit.
func Previous(s Spec, history []byte) JournaledTap {
	t := newJournaledFollowTap(s.lineTap(), s.Glob)
	t.history = history
	return t
}

// AckedHistory returns the tap's read history, extended by everything before the position of a checkpoint.
func (t JournaledTap) AckedHistory(position stream.Position, isAcked bool) ([]byte, error) {
	pos, _ := filepos.Decode(position)
	// A position after text that `from: end` has skipped counts as acked, since that text must never be read.
	return t.SaveOffsets(t.recoverJournal(t.history, position, isAcked || pos.Name == skippedTextMarker).offsets)
}

// FinishMoved returns a tap that finishes, at the current end of s.Path, a generation of single lines that was started under
// another path.
func FinishMoved(s Spec) stream.Tap {
	return renamedPartitionTap{StopAtEnd(s.lineTap()).(JournaledTap), glob.EscapeInvalidUTF8(s.Path)}
}

// CanFind reports whether a follower of path would find the file of the stored offset, which may have been rotated.
func CanFind(path string, stored FileOffset, inGlob bool) bool {
	in, _ := (&follower{path: path, pos: stored.Position, inGlob: inGlob}).locateFile()
	if in != nil {
		in.Close()
	}
	return in != nil
}

// IsHistoryStale reports whether progress is that of a followed glob whose history is older than its position, and so lacks the
// newest files.
func IsHistoryStale(progress connector.PartitionProgress) bool {
	return FormatOf(progress) == FormatGlob && progress.Acked &&
		decodeOffsetStore(progress.ReadHistory).recordSerial != decodeOffsetStore(progress.Position).recordSerial
}

// NewOffsetStore returns an empty store that is encoded in the given format.
func NewOffsetStore(format byte) OffsetStore {
	return OffsetStore{format: format, entries: make(map[string]string)}
}

// IsStored reports whether the store was decoded from the history of a following tap.
func (s OffsetStore) IsStored() bool { return s.format != 0 }

// IsTruncated reports whether entries are missing, because the Raft log limits the size of a read history.
func (s OffsetStore) IsTruncated() bool { return s.truncated }

// AckedOffsets iterates over the offsets up to which files are acked, in no order. The path is "" if the tap follows a single one,
// and has no meaning for a retired file.
func (s OffsetStore) AckedOffsets(yield func(path string, offset FileOffset) bool) {
	if s.format == formatFileUnacked { // The offset only identifies the file where reading started.
		return
	}
	for key, value := range s.entries {
		if offset, err := decodeFileOffset(value); err == nil && key != keyFileList && key != keyTrackedSince && !yield(key, offset) {
			return
		}
	}
}

// Put stores the offset of the file at path.
func (s OffsetStore) Put(path string, offset FileOffset) {
	if s.format != FormatGlob {
		path = keySingleFile
	}
	s.entries[path] = string(offset.Append(nil))
}

// PutRetired stores an offset under its file's identity instead of a path, as a tap does when it stops following a file.
// Whichever follower opens the file then continues at that offset.
func (s OffsetStore) PutRetired(offset FileOffset) {
	offset.RetiredAt = time.Now().Unix()
	s.entries[retiredKey(offset.id())] = string(offset.Append(nil))
}

// InheritGlobState copies from other the state of a followed glob as a whole: the files that it has finished with, since when it
// has tracked its files, and its list of files. It does nothing unless s is the store of a glob.
func (s OffsetStore) InheritGlobState(other OffsetStore) {
	for key, value := range other.entries {
		if s.format == FormatGlob && (strings.HasPrefix(key, keyRetired) || key == keyTrackedSince || key == keyFileList) {
			s.entries[key] = value
		}
	}
}

// TrackedSince returns the time, in Unix nanoseconds, since which the store has tracked every file that its glob has read.
func (s OffsetStore) TrackedSince() int64 {
	since, _ := binary.Uvarint([]byte(s.entries[keyTrackedSince]))
	return int64(since)
}

// Unfollowable returns the encoded history of the files that a pass has read before, and that cannot be followed.
func (s OffsetStore) Unfollowable() []byte { return []byte(s.entries[keyUnfollowableFiles]) }

// SetUnfollowable stores the result of Unfollowable.
func (s OffsetStore) SetUnfollowable(history []byte) {
	s.entries[keyUnfollowableFiles] = string(history)
}

// FormatOf returns the format of the history that a partition has or will produce, or 0 if it has read nothing.
func FormatOf(progress connector.PartitionProgress) byte {
	pos, err := filepos.Decode(progress.Position)
	switch {
	// Every position of a followed glob ends with a generation ID and a record number, which take serialBytes.
	case len(progress.Position) > serialBytes && progress.Position[0] == FormatGlob:
		return FormatGlob
	case err == nil && isFollowerPosition(pos):
		return FormatFileAcked
	case err == nil:
		return readhistory.Format
	case len(progress.ReadHistory) == 0:
		return 0
	case progress.ReadHistory[0] == formatFileUnacked: // a single followed file of which nothing is acked yet
		return FormatFileAcked
	}
	return progress.ReadHistory[0]
}

// isFollowerPosition reports whether a follower made p, rather than a pass. No field says so, but there are three signs:
//
//   - RuleHash, which identifies the framing, is zero. Only a JournaledTap leaves it so.
//   - The file name is skippedTextMarker. A followTap stores that when `from: end` has made it skip the existing text.
//   - There is an inode and no file name, as in all other positions of a followTap. A pass over a single file stores no
//     name either, and packs its PassProgress into the inode field. But it has no further files to read, so the low 32
//     bits of that field have one known value, which rules it out.
func isFollowerPosition(p filepos.Position) bool {
	return p.RuleHash == 0 || p.Name == skippedTextMarker || p.Name == "" && p.Inode != 0 && uint32(p.Inode) != uint32(filepos.PassProgress{}.Pack())
}

// keyUnfollowableFiles is a key in the OffsetStore of a tap that follows a glob. Its value is an encoded History
// with the entries of files that cannot be followed, such as compressed ones. They are needed again if a later edit
// removes the key "follow" from the pipeline file.
const keyUnfollowableFiles = "\x00p"

// renamedPartitionTap opens the only partition of a following tap, whatever partition name the caller passes.
type renamedPartitionTap struct {
	JournaledTap
	partition string
}

func (t renamedPartitionTap) Open(ctx context.Context, _ string, position stream.Position) (stream.Reader, error) {
	return t.JournaledTap.Open(ctx, t.partition, position)
}

// Again reopens the partition at its start, and checks it against the position of its first record.
func (t renamedPartitionTap) Again(ctx context.Context, _ string, first stream.Position) (stream.Reader, error) {
	return t.JournaledTap.Again(ctx, t.partition, first)
}
