package read

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/base/platform"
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
	id := fileID{inodeOf(in.info), platform.Birth(fmt.Sprint("/dev/fd/", in.Opened.(*os.File).Fd()))} // Its name may be another file's by now.
	if id.birth == 0 {
		id.birth = -int64(in.info.Sys().(*syscall.Stat_t).Dev)
	}
	return id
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
		return text.ErrTurn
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
	for _, original := range originals(path) {
		if t := set.byPath[original]; t != nil {
			kin = append(kin, t)
		}
	}
	return kin
}

// originals returns path without each part of its name that begins with a dot, a dash or an underscore.
func originals(path string) (paths []string) {
	var bounds []int
	for i := len(path) - len(filepath.Base(path)); i <= len(path); i++ {
		if i == len(path) || strings.IndexByte("-._", path[i]) >= 0 {
			bounds = append(bounds, i)
		}
	}
	for i, from := range bounds {
		for _, to := range bounds[i+1:] {
			paths = append(paths, path[:from]+path[to:])
		}
	}
	return paths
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

// earliest opens the oldest file that has had a name and was rotated before any tail saw it, or returns nil. It knows such a file by a
// number or a date after the name.
func (set *tailSet) earliest(path string) *input {
	base := filepath.Base(path)
	files, _ := set.tails.names.relatives(path) // Opening the path reports an error.
	files = slices.DeleteFunc(files, func(f neighbour) bool {
		return f.info.ModTime().UnixNano() <= set.horizon || f.name == base || !namedAlike(base, base+".1", f.name)
	})
	inRotation(base, files)
	for _, f := range files {
		in, err := openPlain(f.path)
		if err != nil {
			continue
		}
		id := idOf(in)
		if set.held[id] == nil && set.retired[id].offset < in.size && !in.begins(path) && !set.isShortCopy(in) {
			return in
		}
		in.Close()
	}
	return nil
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
