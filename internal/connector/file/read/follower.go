package read

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"weir/internal/badinput"
	"weir/internal/base/glob"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/text"
	"weir/stream"
)

const (
	// followEvery is how often we look at the end of a file. A person who watches does not notice the delay.
	followEvery = 200 * time.Millisecond
	// followLinger is how long a file is read on when another has its name: programs that are told of
	// a rotation by a signal write to the old one until they have reopened it.
	followLinger = 2 * time.Second
)

// follower is the source of a file that grows.
type follower struct {
	path  string
	cfg   text.Config
	log   *slog.Logger
	began *atomic.Pointer[place] // of the tap
	idle  *reasons               // of the tap

	amongOthers bool                       // It is one of a glob, so a file beside it with the same text may well be another log.
	names       *logrotate.DirCache        // of that glob
	wasRead     func(*logrotate.File) bool // It tells the files that the glob has read under other names.

	until   bool // It stops at the present end.
	limited bool // It has until, and in is the newest file of the name.
	stopped bool // Read has come to that end.

	in      *input     // nil: the next is to be opened
	had     int64      // bytes of it read
	blank   bool       // all of them were NULs
	ended   bool       // at the last look there were no more
	wrote   time.Time  // when it was last written, at the last look
	next    *successor // opened when another file was seen to have its name; nil: none has
	renamed time.Time  // when that was, or when it last had a name or new text
	quiet   int64      // had, at that time
	last    *input     // the file before, until the next is read; nil: that is the one at path

	start  []byte    // up to logrotate.PrefixBytes bytes with which the file began
	begun  head      // It stands for start until the file is found again.
	shrunk time.Time // since when the file is shorter than what was read
	cut    int64     // The next file of the name begins here if it is the last one, cut shorter or put back.

	lost    bool  // the file of the place is to be found again
	begins  bool  // this is the first search, so a missing file is a reset
	again   bool  // once it is found, the file is read from its start
	trouble error // the reason to wait that was logged last; nil: none since the last read
	unended bool  // Status knows that a line waits for its newline.

	leaves func(bookmark) // If it is set, it gets the end of each file when the next one begins.
	birth  int64          // of the file that was opened last

	place place // after the last record
	mark  []byte
}

// Read waits until there is new text. It retries after errors that may pass.
func (s *follower) Read(ctx context.Context, p []byte) (int, error) {
	for !s.stopped {
		if s.mayBeEmptied() {
			_ = s.Close() // A copy comes first.
		}
		n, err := s.look(ctx, p)
		s.noteUnended(n == 0 && s.in != nil && s.had > s.place.offset)
		if _, damaged := errors.AsType[*text.DamagedError](err); damaged && s.in != nil {
			badinput.Report(ctx, err)
			return 0, s.turn()
		}
		if err == nil {
			s.relieve()
		}
		switch {
		case n > 0:
			return n, nil
		case errors.Is(err, text.ErrNextFile), errors.Is(err, text.ErrRewind), isFinal(err):
			return 0, err
		case err != nil:
			s.complain(err)
		}
		if s.until && s.next == nil && err != errYield {
			break
		}
		if err := text.SleepIdle(ctx, followEvery); err != nil {
			return 0, err
		}
	}
	return 0, s.stop()
}

// isFinal reports whether waiting does not help against an error.
func isFinal(err error) bool {
	_, config := errors.AsType[*stream.ConfigError](err)
	return config || errors.Is(err, stream.ErrReset) || stream.ExitCode(err) == 65
}

// relieve takes back a complaint.
func (s *follower) relieve() {
	if s.trouble != nil {
		s.trouble = nil
		s.idle.Delete(s.path)
	}
}

// complain logs once why the tap waits.
func (s *follower) complain(err error) {
	if err != errYield && (s.trouble == nil || s.trouble.Error() != err.Error()) {
		s.trouble = err
		s.idle.Store(s.path, fmt.Sprintf("it cannot read %s: %v", glob.EscapeInvalidUTF8(s.path), unwrapPath(err)))
		if s.until {
			s.log.Warn("an input cannot be read: it is left for a later run", "file", s.path, "err", err)
		} else {
			s.log.Warn("a file that is followed cannot be read: it is waited for", "file", s.path, "err", err)
		}
	}
}

// noteUnended tells status whether the file ends within a line.
func (s *follower) noteUnended(is bool) {
	switch {
	case is && !s.unended:
		s.idle.unended.Store(s.path, time.Now())
	case !is && s.unended:
		s.idle.unended.Delete(s.path)
	}
	s.unended = is
}

// look reads without waiting. It returns 0 and nil if there is nothing new.
func (s *follower) look(ctx context.Context, p []byte) (int, error) {
	if s.lost {
		return 0, s.search()
	}
	if err := s.check(); err != nil {
		return 0, err
	}
	if s.in == nil {
		if err := s.open(); err != nil {
			return 0, err
		}
	}
	for !s.atLimit() {
		if s.place.loaded {
			if s.in.packed == nil && len(s.in.textAt(s.had, 1)) == 0 {
				return 0, s.atEnd()
			}
			if err := s.continueLoad(ctx); err != nil {
				return 0, s.lose(err)
			}
		}
		n, err := s.in.Read(p)
		if s.had == int64(len(s.start)) {
			s.start = append(s.start, p[:min(n, logrotate.PrefixBytes-len(s.start))]...)
		}
		s.had += int64(n)
		if s.blank && n > 0 {
			if n = s.pass(p[:n]); n == 0 {
				continue
			}
		}
		switch _, damaged := errors.AsType[*text.DamagedError](err); {
		case n > 0:
			return n, nil
		case damaged:
			return 0, err
		case err != nil && err != io.EOF:
			return 0, s.lose(err)
		}
		return 0, s.atEnd()
	}
	return 0, nil
}

// pass skips the NULs at the start of a file, and moves the bytes behind them to the front of p. They are a hole: a program
// wrote on at its old place after the file was truncated.
func (s *follower) pass(p []byte) int {
	text := bytes.TrimLeft(p, "\x00")
	to := s.had - int64(len(text))
	s.blank = len(text) == 0
	if s.blank && s.in.packed == nil && len(s.in.ahead) == 0 {
		if data, err := s.in.Seek(s.had, unix.SEEK_DATA); err == nil { // else it is read
			s.had, to = data, data
		}
	}
	from := sumFrom(to, 0)
	s.place.offset, s.place.sum = to, sum{}
	s.place.sum.add(make([]byte, to-from), from)
	return copy(p, text)
}

// statRegular is os.Stat, with an error too for what is no regular file.
func statRegular(path string) (os.FileInfo, error) {
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is no regular file: only those can be followed", path)
	}
	return info, err
}

// use makes in, which stands at the place's offset, the file that is read.
func (s *follower) use(in *input) {
	_ = s.Close()
	s.idle.Delete(s.path)
	s.trouble = nil
	s.in = in
	s.birth = idOf(in).birth
	s.limited = s.until && hasFile(s.path, in.info)
	s.had = s.place.offset
	s.ended = false
	s.lost = false
	s.begins = false
	s.blank = s.had == 0
	s.begun = head{}
	s.shrunk, s.renamed = time.Time{}, time.Time{}
	s.noteStart()
	s.unended = false
	s.idle.unended.Delete(s.path)
	if s.place.before == 0 {
		s.place.head = in.begin(0)
	}
	s.place.inode = inodeOf(in.info)
	if s.place.before == 0 {
		s.began.Store(&place{inode: s.place.inode, listed: s.place.listed})
	}
}

// atEnd decides what follows the present end of the file: more of it (nil), or what the error says.
func (s *follower) atEnd() error {
	if s.in.packed != nil {
		return s.turn()
	}
	info, err := s.in.Stat()
	if err != nil {
		return s.lose(err)
	}
	s.ended = true
	if info.Size() < s.had {
		return s.truncated()
	}
	now, err := statRegular(s.path)
	switch {
	case err == nil && os.SameFile(now, info):
		if s.next != nil { // it has its name again
			s.next.Close()
			s.next = nil
		}
	case s.next != nil: // whatever has the name by now
		err = s.takeOver()
		if err == nil && time.Since(s.renamed) >= followLinger {
			return s.leaveFile()
		}
		return err
	case errors.Is(err, fs.ErrNotExist) && (s.in.hasName() || s.renamed.IsZero() || s.had > s.quiet):
		s.renamed, s.quiet = time.Now(), s.had
	case errors.Is(err, fs.ErrNotExist): // It is deleted, but a writer may have it open.
		if time.Since(s.renamed) >= followLinger {
			s.cut = s.place.offset // It may be put back.
			return s.turn()
		}
	case err != nil:
		return err
	default:
		return s.rotated(info)
	}
	return nil
}

// rotated opens the next file as soon as another has the name, since that may be removed while this one is read on.
func (s *follower) rotated(info os.FileInfo) error {
	next, err := s.openNext(s.in)
	if err != nil {
		return err
	}
	s.next, s.renamed = &next, time.Now()
	if next.rotated {
		if time.Since(info.ModTime()) >= followLinger {
			return s.leaveFile() // the next was rotated too, and nobody has written here since
		}
		s.renamed = s.renamed.Add(-followLinger) // the next look is the last
	}
	return s.takeOver()
}

// check looks, before more is read of a file that was written meanwhile, whether it has what was read of
// it: it may have been truncated and have grown again, within one tick of the clock that dates it.
func (s *follower) check() error {
	if !s.ended || s.in == nil || s.place.offset == 0 {
		return nil
	}
	s.ended = false
	info, err := s.in.Stat()
	if err != nil {
		return s.lose(err)
	}
	if info.Size() == s.had && info.ModTime().Equal(s.wrote) {
		return nil
	}
	s.wrote = info.ModTime()
	if err := s.in.resume(s.place, 0); errors.Is(err, stream.ErrReset) {
		return s.truncated()
	} else if err != nil {
		return s.lose(err)
	}
	if _, err = s.in.Seek(s.had, io.SeekStart); err != nil {
		return s.lose(err)
	}
	return nil
}

// turn ends the file; the next one follows.
func (s *follower) turn() error {
	s.last, s.in = s.in, nil
	return text.ErrNextFile
}

// lose closes a file that cannot be read any more, and has it searched again: another handle may work.
func (s *follower) lose(err error) error {
	_ = s.Close()
	s.lost = true
	return err
}

// truncated continues in the copy that was made of the file before, where there is one.
func (s *follower) truncated() error {
	if s.place.offset == 0 {
		return s.gone()
	}
	_ = s.lose(nil)
	return s.search()
}

// search continues where the file of the place is by now. An error that is not of this package means that nobody can tell yet.
func (s *follower) search() error {
	in, err := s.locate()
	switch {
	case err != nil:
		return err
	case in != nil:
		if !logrotate.Predecessors(s.place.listed).HasChecksums() && hasFile(s.path, in.info) {
			s.place.listed = int64(s.names.CurrentPredecessors(s.path))
		}
		s.use(in)
		if s.again {
			err = s.rewind()
		}
		return cmp.Or(err, text.ErrRewind)
	case s.begins:
		return text.ResetErrorf("no file beside %s is the one of which %d bytes were read before", s.path, s.place.offset)
	case s.isRewritten():
		return errYield
	}
	return s.gone()
}

// gone gives up the lost file, and continues with the one that has its name now.
func (s *follower) gone() error {
	s.giveUp()
	_ = s.Close()
	s.lost, s.again = false, false
	return text.ErrNextFile
}

func (s *follower) Consume(p []byte) stream.Position {
	s.place.add(p)
	s.mark = s.place.append(s.mark[:0])
	return s.mark
}

// Endless implements text.UnboundedSource.
func (s *follower) Endless() bool { return true }

func (s *follower) Location() (string, int64) { return s.path, s.place.offset }

func (s *follower) Close() error {
	for _, in := range []*input{s.in, s.last, cmp.Or(s.next, new(successor)).input} {
		if in != nil {
			in.Close()
		}
	}
	s.in = nil
	s.next = nil
	s.last = nil
	return nil
}

// rewind goes back to the start of the file, which the first record is in.
func (s *follower) rewind() error {
	in := s.in
	var err error
	if in.packed != nil {
		in, err = openInput(s.cfg, in.Name())
	} else if _, err = in.Seek(0, io.SeekStart); err == nil {
		s.in = nil // use closes what is there
	}
	if err != nil {
		return s.lose(err)
	}
	s.place.before = 0
	s.place.loaded = false
	s.place.offset = 0
	s.place.sum = sum{}
	s.again = false
	s.use(in)
	return nil
}
