package read

import (
	"bytes"
	"io"
	"os"
	"time"

	"weir/internal/connector/file/rotation"
	"weir/internal/connector/text"
)

// What a follower does if its file is replaced, rewritten or cut shorter, and no rotation has kept it.

// noteStart reads the start of a file in which the follower has skipped.
func (s *follower) noteStart() {
	switch known := min(s.had, rotation.StartBytes); {
	case int64(len(s.start)) == known:
	case s.in.packed == nil:
		s.start = s.in.textAt(0, known)
	default:
		s.start = (&rotation.File{Path: s.in.Name()}).Text()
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
	return text.ErrAgain
}

// mayRepeat reports whether the file that has replaced the follower's may have lines of it. The new file of a rotation starts empty.
func (s *follower) mayRepeat() bool {
	if !s.next.replaces || s.place.offset == 0 {
		return false
	}
	line, _, _ := bytes.Cut(s.next.textAt(0, rotation.StartBytes), []byte{'\n'})
	return !s.cfg.CSV && s.beganWith(line) || s.next.size > 0 && !s.in.hasName() && !rotation.IsRotated(s.path)
}

// remains returns the file of the name if it is shorter than what was read, and is empty or begins as that. Otherwise it returns nil.
func (s *follower) remains() *input {
	in, err := openPlain(s.path)
	if err != nil {
		return nil
	}
	if in.size < s.place.offset && bytes.HasPrefix(s.start, in.textAt(0, rotation.StartBytes)) {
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
	if s.shrunk.IsZero() || !in.info.ModTime().Equal(s.wrote) {
		s.shrunk, s.wrote = time.Now(), in.info.ModTime()
	}
	return !s.until && time.Since(s.shrunk) < followLinger
}

// giveUp decides where the next file of the name begins. One that was only cut shorter continues at its end. Beyond the text that can
// be compared, new lines may have followed the cut, unless the file ends within a line or is a rotated one.
func (s *follower) giveUp() {
	s.shrunk = time.Time{}
	s.cut = 0
	if in := s.remains(); in != nil {
		defer in.Close()
		if !s.cfg.CSV && (in.size <= rotation.StartBytes || rotation.IsRotated(s.path) || !bytes.Equal(in.textAt(in.size-1, 1), []byte{'\n'})) {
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
