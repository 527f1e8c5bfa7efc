package read

import (
	"bytes"
	"cmp"
	"io"
	"os"
	"slices"
	"time"

	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/text"
)

// What a follower does if its file is replaced, rewritten or cut shorter, and no rotation has kept it.

// noteStart reads the start of a file in which the follower has skipped.
func (s *follower) noteStart() {
	switch known := min(s.had, logrotate.PrefixBytes); {
	case int64(len(s.start)) == known:
	case s.in.packed == nil:
		s.start = s.in.textAt(0, known)
	default:
		s.start = (&logrotate.File{Path: s.in.Name()}).Prefix()
	}
}

// takeOver continues in the file that has replaced the follower's, if that begins with what was read. rsync and editors make such files.
func (s *follower) takeOver() error {
	next := s.next
	if !next.replaces || s.place.offset == 0 || next.sumAt(s.place.offset) != s.place.sum {
		return nil
	}
	_, err := next.Seek(s.place.offset, io.SeekStart)
	if err != nil {
		return s.lose(err)
	}
	s.next = nil
	s.use(next.input)
	return text.ErrRewind
}

// leaveFile ends the linger of a file whose name another has. If it was deleted, a copy may have more of its text.
func (s *follower) leaveFile() error {
	switch {
	case s.next.replaces && s.place.offset > 0 && s.isRepeated():
		s.giveUp()
	case !s.in.hasName() && s.place.offset > 0:
		in, _ := s.locate() // Without a copy, nothing is missed.
		if in != nil {
			s.use(in)
			return text.ErrRewind
		}
	}
	return s.turn()
}

// searchedBytes is how much of a file is searched for lines of the one that it has replaced.
const searchedBytes = 4 << 20

// isRepeated reports whether the next file has one of the last two lines of the follower's, or was cut from it.
func (s *follower) isRepeated() bool {
	content := s.next.textAt(0, searchedBytes)
	from := max(0, s.place.offset-sumWindow)
	lines := slices.Collect(bytes.Lines(s.in.textAt(from, s.place.offset-from)))
	if len(lines) > 1 {
		lines = lines[max(1, len(lines)-2):] // The first may be a header.
	}
	has := func(line []byte) bool { return bytes.Contains(content, line) }
	cut := !s.in.hasName() && s.next.size > 0 && s.beganWith(content[:min(len(content), logrotate.PrefixBytes)])
	return cut || s.next.size >= searchedBytes && !s.in.hasName() || slices.ContainsFunc(lines, has)
}

// remains returns the file of the name if it is shorter than what was read, and is empty or begins as that. Otherwise it returns nil.
func (s *follower) remains() *input {
	in, err := openPlain(s.path)
	if err != nil {
		return nil
	}
	if in.size < s.place.offset && bytes.HasPrefix(s.start, in.textAt(0, logrotate.PrefixBytes)) {
		return in
	}
	in.Close()
	return nil
}

// isRewritten reports whether the file may be getting its text back, as from cp or rsync --inplace. That takes some looks.
func (s *follower) isRewritten() bool {
	in := s.remains()
	if in == nil {
		return false
	}
	defer in.Close()
	s.shrunk = cmp.Or(s.shrunk, time.Now())
	if s.renamed.Before(s.shrunk) || !in.info.ModTime().Equal(s.wrote) {
		s.renamed, s.wrote = time.Now(), in.info.ModTime()
	}
	return !s.until && time.Since(s.renamed) < followLinger && time.Since(s.shrunk) < movedLinger
}

// giveUp decides where the next file of the name begins. One that was only cut shorter continues at its end. Beyond the text that can
// be compared, new lines may have followed the cut, unless the file is a rotated one.
func (s *follower) giveUp() {
	s.shrunk = time.Time{}
	s.cut = 0
	if s.place.offset == 0 { // Any copy is read whole.
		return
	}
	if in := s.remains(); in != nil {
		defer in.Close()
		if !s.cfg.CSV && (in.size <= logrotate.PrefixBytes || logrotate.IsRotated(s.path)) {
			s.cut = in.size
		}
	}
	if s.cut > 0 {
		s.log.Info("a followed file was cut shorter: it continues at its end", "file", s.path, "read", s.had, "size", s.cut)
		return
	}
	s.log.Warn("a followed file was truncated, replaced or removed, and no copy is beside it: its unread lines are lost, "+
		"and the file with its name is read again from the start", "file", s.path, "read", s.had)
}

// mayBeEmptied reports whether the file may have been copied and truncated before any of it was read. No text would show that.
func (s *follower) mayBeEmptied() bool {
	if s.in == nil || s.had > 0 {
		return false
	}
	now, err := os.Stat(s.path)
	if err != nil || !os.SameFile(now, s.in.info) {
		return false
	}
	return now.Size() < s.in.size || s.in.size == 0 && (now.Size() > 0 || !now.ModTime().Equal(s.in.info.ModTime()))
}
