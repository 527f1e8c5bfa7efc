package read

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// The log cuts a ledger short where it lacks room. The node that made the ledger keeps all of it, and any other node finds out whether
// the files without an entry are those whose entries were cut off.

const (
	// shelfBytesMin is the size of the smallest ledger that is written to disk: some 150 files. The log cuts a smaller one only if other
	// taps have used up its room.
	shelfBytesMin = 4 << 10
	// shelfSpare is how many earlier ledgers of a partition stay on disk, beside the one that the last pass began with. The log may not
	// have got the newest.
	shelfSpare = 2
)

// shelf keeps the whole ledgers of a tap's partitions, by their names.
type shelf struct {
	dir string // "": they are in memory only

	recent sync.Map // by partition, [2][]byte: the ledger that the last pass began with, and the one that it made
}

func (s *shelf) path(partition string, name uint64) string {
	return filepath.Join(s.dir, fmt.Sprintf("%016x", keyOf(partition)), fmt.Sprintf("%016x", name))
}

// whole returns all of a ledger of which cut is the start, or else cut.
func (s *shelf) whole(partition string, cut []byte) []byte {
	name, intact := nameOf(cut)
	if intact {
		return cut
	}
	held, _ := s.recent.Load(partition)
	recent, _ := held.([2][]byte)
	for _, b := range recent {
		if bytes.HasPrefix(b, cut) {
			return b
		}
	}
	if s.dir != "" {
		b, _ := os.ReadFile(s.path(partition, name)) // one that cannot be read is missing
		if _, intact := nameOf(b); intact && bytes.HasPrefix(b, cut) {
			return b
		}
	}
	return cut
}

// put keeps the ledger that a pass has made of the one that it began with.
func (s *shelf) put(partition string, began, made []byte) error {
	if _, intact := nameOf(began); intact {
		s.recent.Store(partition, [2][]byte{began, made})
	} else {
		s.recent.Store(partition, [2][]byte{made})
	}
	if s.dir == "" || len(made) < shelfBytesMin {
		return nil
	}
	name, _ := nameOf(made)
	before, _ := nameOf(began)
	path := s.path(partition, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	prune(filepath.Dir(path), s.path(partition, before))
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600) // a file of this name has the same bytes, so a crash spoils none
	if err != nil {
		return err
	}
	_, err = f.Write(made)
	return errors.Join(err, f.Sync(), f.Close())
}

// prune removes the files of a directory, except one and the newest others. What it cannot remove only takes room.
func prune(dir, kept string) {
	var others []os.FileInfo
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil && e.Name() != filepath.Base(kept) {
			others = append(others, info)
		}
	}
	slices.SortFunc(others, func(a, b os.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, info := range others[min(shelfSpare, len(others)):] {
		_ = os.Remove(filepath.Join(dir, info.Name()))
	}
}

// forgottenError says that nobody can tell which of the old files of a partition were read.
type forgottenError struct {
	partition string
	files     int
	changed   int64 // none of them has changed later
}

func (e *forgottenError) Error() string {
	return fmt.Sprintf("glob %s: the list of the files that were read is too long for the cluster, this node has no copy of it, and old files "+
		"have come, gone or changed: of the %d files that last changed at %s or before, move away those that were read and touch the others",
		e.partition, e.files, time.Unix(0, e.changed).UTC().Format(time.RFC3339Nano))
}

// cutOff returns which of the files without an entry have lost theirs to the cut; those that sort before at were read by the generation
// that is under way. The error is a *forgottenError.
func (l ledger) cutOff(partition string, files []found, at string) (lost []found, err error) {
	old := slices.DeleteFunc(slices.Clone(files), func(f found) bool {
		_, known := l.files[f.key]
		return known || !f.regular || f.changed > l.cut.changed
	})
	for _, before := range []string{at, ""} { // the ledger is from a stop of this generation, or from its start
		lost = slices.DeleteFunc(slices.Clone(old), func(f found) bool { return l.unread > 0 && f.changed >= l.unread && f.name >= before })
		var digest uint64
		for _, f := range lost {
			digest += f.hash()
		}
		if digest == l.cut.digest {
			return lost, nil
		}
	}
	if len(old) == 0 {
		return nil, nil
	}
	return nil, &forgottenError{partition, len(old), l.cut.changed}
}
