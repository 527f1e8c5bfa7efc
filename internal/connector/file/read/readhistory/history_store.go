package readhistory

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"weir/internal/base/delta"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
)

// This file recovers from truncated read histories. A read history has an entry for each file that a partition has
// read. It is stored in the Raft log, which keeps only its first bytes if it is too long. Those bytes include an ID, the
// hash of the complete history, which also reveals the truncation. They also summarize the entries that were cut off,
// with a digest of those files and an upper bound on their ctimes. There are two remedies:
//
//  1. The node that wrote the history keeps a complete copy in its LocalStore.
//  2. Any other node lists the "old" files, which have no entry and a ctime within that bound. If they match the digest,
//     they are exactly the files whose entries were lost. See FindFilesWithLostEntries.

const (
	// MinStoredBytes is the size of the smallest history that is written to disk, about 150 files. A smaller one is
	// truncated only if other taps have used up the space that the Raft log allows for histories.
	MinStoredBytes = 4 << 10
	// maxOlderHistories is how many earlier histories of a partition stay on disk, besides the one that the last pass
	// started with. They are kept because the newest history may never reach the Raft log, which then refers to an older one.
	maxOlderHistories = 2
)

// LocalStore keeps complete copies of the histories of a tap's partitions. On disk, they are the versions of a delta.File.
// Releases up to 0.13.0 stored each small one in a separate file, named by its ID.
type LocalStore struct {
	Dir string // "" keeps them in memory only

	// recent maps a partition to a [2][]byte: the history that its last pass started with, and the one that it
	// produced.
	recent sync.Map
}

func (s *LocalStore) legacyPath(partition string, id uint64) string {
	return filepath.Join(s.Dir, fmt.Sprintf("%016x", filepos.HashPath(partition)), fmt.Sprintf("%016x", id))
}

func (s *LocalStore) versionsPath(partition string) string {
	return filepath.Join(s.Dir, fmt.Sprintf("%016x.versions", filepos.HashPath(partition)))
}

// Restore returns the complete history of which stored is a prefix. If this node has no copy, it returns stored.
func (s *LocalStore) Restore(partition string, stored []byte) []byte {
	id, intact := historyID(stored)
	if intact {
		return stored
	}
	value, _ := s.recent.Load(partition)
	recent, _ := value.([2][]byte)
	for _, b := range recent {
		if bytes.HasPrefix(b, stored) {
			return b
		}
	}
	if s.Dir != "" {
		b, err := delta.ReadVersion(s.versionsPath(partition), id)
		if err != nil {
			b, _ = os.ReadFile(s.legacyPath(partition, id)) // An unreadable copy counts as missing.
		}
		if _, intact := historyID(b); intact && bytes.HasPrefix(b, stored) {
			return b
		}
	}
	return stored
}

// Save stores updated, the history that a pass has produced from initial.
func (s *LocalStore) Save(partition string, initial, updated []byte) error {
	if _, intact := historyID(initial); intact {
		s.recent.Store(partition, [2][]byte{initial, updated})
	} else {
		s.recent.Store(partition, [2][]byte{updated})
	}
	if s.Dir == "" || len(updated) < MinStoredBytes {
		return nil
	}
	id, _ := historyID(updated)
	initialID, _ := historyID(initial)
	versions, err := delta.ReadFile(s.versionsPath(partition))
	if err != nil {
		return err
	}
	ids := versions.IDs()
	if len(ids) > maxOlderHistories && slices.Contains(ids, initialID) {
		_ = os.RemoveAll(filepath.Dir(s.legacyPath(partition, id))) // The separate files are all obsolete.
	}
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return err
	}
	return versions.Add(id, updated, append([]uint64{initialID}, ids[max(0, len(ids)-maxOlderHistories):]...), true)
}

// TruncatedError reports that it is impossible to tell which of the old files of a partition were read.
type TruncatedError struct {
	partition string
	files     int   // number of files in doubt
	maxCtime  int64 // upper bound on their ctimes
}

func (e *TruncatedError) Error() string {
	return fmt.Sprintf("glob %s: the list of the files that were read is too long for the cluster, this node has no copy of it, and old files "+
		"were added, removed or changed: of the %d files that last changed at %s or before, move away those that were read and touch the others",
		e.partition, e.files, time.Unix(0, e.maxCtime).UTC().Format(time.RFC3339Nano))
}

// FindFilesWithLostEntries returns the files whose entries were lost to truncation, which therefore count as read. It
// verifies them against the digest of the lost entries, which is the sum of their hashes. The error is a
// *TruncatedError.
//
// currentName is the file that the partition's checkpoint points into. Files are read in the order of their names, so
// those that sort before it were read.
func (h History) FindFilesWithLostEntries(partition string, files []filelist.File, currentName string) (lost []filelist.File, err error) {
	old := slices.DeleteFunc(slices.Clone(files), func(f filelist.File) bool {
		_, known := h.Files[f.PathHash]
		return known || !f.IsRegular || f.Ctime > h.LostEntries.maxCtime
	})
	// Some of the old files may not have been read yet when the history was saved. Those have a ctime of at least
	// h.OldestUnreadCtime, and a name from the point on that reading had reached. That point was either currentName or the
	// very beginning, so try both against the digest.
	for _, readUpTo := range []string{currentName, ""} {
		// Leave out the files that were still waiting to be read then.
		lost = slices.DeleteFunc(slices.Clone(old), func(f filelist.File) bool {
			return h.OldestUnreadCtime > 0 && f.Ctime >= h.OldestUnreadCtime && f.Name >= readUpTo
		})
		var digest uint64
		for _, f := range lost {
			digest += f.Hash()
		}
		if digest == h.LostEntries.digest {
			return lost, nil
		}
	}
	if len(old) == 0 {
		return nil, nil
	}
	return nil, &TruncatedError{partition, len(old), h.LostEntries.maxCtime}
}
