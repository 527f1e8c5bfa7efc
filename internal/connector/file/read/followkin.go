package read

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/text"
	"weir/stream"
)

// A pattern may also match the names that a rotation gives. So one tail at a time holds a file. When it leaves, the file is retired with
// its bookmark, at which the tail of its new name continues.

const (
	// retiredFor is how long the bookmark of a retired file is kept, at least.
	retiredFor = time.Minute
	// kinWait is the longest that a file waits for the tail of a log whose rotation it may be.
	kinWait = 10 * time.Second
	// copyRate is the speed of a slow copy, in bytes a second.
	copyRate = 5 << 20
)

func idOf(in *input) fileID {
	return idAt(fmt.Sprint("/dev/fd/", in.InputFile.(*os.File).Fd()), in.info) // Its name may be another file's by now.
}

func idAt(path string, info os.FileInfo) fileID {
	return fileID{inodeOf(info), cmp.Or(platform.BirthTime(path), -int64(info.Sys().(*syscall.Stat_t).Dev))}
}

func (id fileID) key() string { return fmt.Sprintf("%s%x.%x", keyRetired, id.inode, id.birth) }

// hasName reports whether the file is still in some directory.
func (in *input) hasName() bool {
	info, err := in.Stat()
	return err == nil && info.Sys().(*syscall.Stat_t).Nlink > 0
}

// textAt returns up to n bytes of a file that is not compressed.
func (in *input) textAt(offset, n int64) []byte {
	text := make([]byte, n)
	has, _ := in.ReadAt(text, offset) // Reading the file reports an error.
	return text[:has]
}

// settled returns the file that has the tail's name, and reports whether the tail reads it.
func (t *tail) settled() (os.FileInfo, bool) {
	now, err := os.Stat(t.path)
	switch {
	case err != nil || now.Size() < t.had:
		return nil, false
	case t.in == nil:
		return now, t.lost && !t.awake && os.SameFile(now, t.seen) // It has closed its file to sleep.
	}
	return now, os.SameFile(now, t.in.info)
}

// admit gives a tail the file that it has just opened, and moves the file and from past what other tails have read. If the file is
// another's, it ends the tail. It returns errYield while that may turn out so.
func (set *tailSet) admit(t *tail, from *bookmark) error {
	id := from.id()
	if holder := set.held[id]; holder != nil && holder != t {
		t.over = true
		return text.ErrNextFile
	}
	if was, retired := set.retired[id]; retired {
		switch err := t.in.resume(was.place, 0); {
		case err == nil:
			from.moveTo(was)
			set.unretire(id)
			set.held[id] = t
			return nil
		case !errors.Is(err, stream.ErrReset):
			return err
		}
	}
	if t.in.packed == nil {
		kin := set.kin(t.path)
		if t.awaits(kin) {
			return errYield
		}
		if len(kin) > 0 && set.isShortCopy(t.in) {
			from.moveTo(t.in.end())
		}
		if gone := set.goneOf(t.path); len(t.stretches) == 0 && len(gone) > 0 && from.offset == 0 { // It may have been put back.
			_, end := longestStart(context.Background(), text.Config{}, t.path, gone[len(gone)-1:])
			from.offset, from.sum = end.offset, end.sum
		}
		if _, err := t.in.Seek(from.offset, io.SeekStart); err != nil {
			return err
		}
	}
	t.delayed = time.Time{}
	set.held[id] = t
	return nil
}

func (m *bookmark) moveTo(other bookmark) {
	m.offset = other.offset
	m.sum = other.sum
	m.start = other.start
	m.loaded = other.loaded
}

// kin returns the tails of the logs of which a rotation may have made path.
func (set *tailSet) kin(path string) (kin []*tail) {
	for _, original := range logrotate.PossibleOriginals(path) {
		if t := set.byPath[original]; t != nil {
			kin = append(kin, t)
		}
	}
	return kin
}

// awaits reports whether one of the other tails may yet come to the file that t has opened. Only time tells a copy whose original is about
// to be truncated from a file with the same text.
func (t *tail) awaits(kin []*tail) bool {
	if t.delayed.IsZero() {
		t.delayed = time.Now()
	}
	waited := time.Since(t.delayed)
	copying := followLinger + time.Duration(t.in.size/copyRate)*time.Second
	return slices.ContainsFunc(kin, func(other *tail) bool {
		if t.in.begins(other.path) {
			return waited < copying
		}
		_, settled := other.settled()
		return !(settled && hasText(other.path, other.place.offset, other.place.sum)) && waited < copying+kinWait
	})
}

// begins reports whether the file at path seems to begin with all the text of in.
func (in *input) begins(path string) bool { return hasText(path, in.size, in.sumAt(in.size)) }

// hasText reports whether the file at path has text with that sum before an offset.
func hasText(path string, offset int64, s sum) bool {
	in, err := openPlain(path)
	if err != nil {
		return false
	}
	defer in.Close()
	return in.size >= offset && in.sumAt(offset) == s
}

// isShortCopy reports whether in is a copy of a retired file, and ends before what was read of that.
func (set *tailSet) isShortCopy(in *input) bool {
	start := in.textAt(0, startBytes)
	for _, was := range set.retired {
		if in.size < was.offset && was.start.end > 0 && startOf(start[:min(len(start), int(was.start.end))]) == was.start {
			return true
		}
	}
	return false
}

// wasRead reports whether a tail has come to a rotated file of a name that has no bookmark, or comes to its text in the log itself.
func (set *tailSet) wasRead(log string, f *logrotate.File) bool {
	id := idAt(f.Path, f.Info)
	if was, retired := set.retired[id]; set.held[id] != nil || retired && was.offset >= f.Info.Size() {
		return true
	}
	in, err := openPlain(f.Path)
	if err == nil {
		defer in.Close()
	}
	if err == nil && in.size > 0 && (in.begins(log) || set.isShortCopy(in)) {
		return true
	}
	gone := set.goneOf(log)
	if len(gone) == 0 {
		return false
	}
	all, _ := readPrefix(context.Background(), text.Config{}, nil, f.Path, 0, toEnd) // Reading the file reports an error.
	return slices.ContainsFunc(gone, func(was goneFile) bool { return was.endsAt(all.end) })
}

// goneOf returns the files that have left a name.
func (set *tailSet) goneOf(path string) goneList {
	name := uint32(keyOf(path))
	return slices.DeleteFunc(slices.Clone(set.tails.gone), func(was goneFile) bool { return was.name != name })
}

func (set *tailSet) retire(m bookmark) {
	m.retired = time.Now().Unix()
	set.retired[m.id()] = m
	set.tails.changes.add(m.id().key(), m.append(nil))
	set.stale = true
}

func (set *tailSet) unretire(id fileID) {
	delete(set.retired, id)
	set.tails.changes.add(id.key(), nil)
}

// expire forgets the files that were retired long before a listing whose tails have all had a turn.
func (set *tailSet) expire(listed time.Time) {
	for id, was := range set.retired {
		if retired := time.Unix(was.retired+1, 0); listed.Sub(retired) > retiredFor {
			set.unretire(id)
			set.raiseHorizon(retired.UnixNano())
		}
	}
}

func (set *tailSet) raiseHorizon(to int64) {
	set.horizon = max(set.horizon, to)
	set.tails.changes.add(keyHorizon, binary.AppendUvarint(nil, uint64(set.horizon)))
}
