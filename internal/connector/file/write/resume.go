package write

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"weir/stream"
)

// kept does what startOf says, and returns how many bytes of the file stay.
func (s *file) kept(ctx context.Context, fresh bool) (int64, error) {
	length, err := s.f.Size()
	if err != nil {
		return 0, err
	}
	start, from := startOf(s.cfg, fresh, length > s.blank), int64(0)
	if start == startAppend || start == startContinue {
		if from, err = s.ownFrom(length); err != nil {
			return 0, err
		}
	}
	if start != startResume || length == 0 {
		defer s.noteOwnFrom(from) // Each look at the journal reads the old note.
	}
	switch start {
	case startResume:
		size, err := s.resume(ctx)
		if s.ofAnother() {
			s.noteOwnFrom(mixed)
		}
		return size, err
	case startContinue:
		if s.Intact() == nil {
			return s.resume(ctx)
		}
		return s.end(ctx, true)
	case startAppend:
		return s.end(ctx, true)
	case startRename:
		return 0, s.keep()
	case startRefuse:
		return 0, refuseStart(s.cfg.Path)
	}
	return 0, nil
}

// refuseStart is the error of startRefuse.
func refuseStart(path string) error {
	return &stream.ConfigError{Err: fmt.Errorf("%s is not empty, and one of its taps continues at its group's offsets while another "+
		"starts over: move the file away and use --data-dir from now on, or write append: true", path)}
}

// resume returns the offset at which a run continues: after the last bytes that the journal knows to be whole, or after what others have
// appended since. An entry whose bytes are missing or changed does not count, so its records are not dropped as duplicates.
func (s *file) resume(ctx context.Context) (int64, error) {
	length, err := s.f.Size()
	if err != nil {
		return 0, err
	}
	boot, last, known, err := s.journal.replay()
	if err = cmp.Or(err, s.damaged()); err != nil {
		return 0, err
	}
	if last == nil { // there is none
		if length > 0 {
			s.cfg.Log.Warn("what the output holds is not known: what comes again is there twice", "file", s.cfg.Path, "gone", s.journal.path)
		}
		return s.end(ctx, false)
	}
	counts, err := s.holds(last, length)
	if err != nil {
		return 0, err
	}
	if counts {
		known = last.end
		s.journal.keep(last)
	}
	// Without a power cut all that we wrote is there in order, and what is more is of others.
	cut := s.cfg.boot == "" || s.cfg.boot != boot
	switch {
	case length < known:
		s.changed(length, known)
		return s.end(ctx, true)
	case length == known:
	case !cut && (counts || length >= last.end):
		s.changed(length, known)
		return s.end(ctx, true)
	default:
		s.cfg.Log.Warn("cut off what was not acked: it comes again", "file", s.cfg.Path, "bytes", length-known)
	}
	return known, nil
}

// holds reports whether the file, which has that length, contains the bytes that an entry describes.
func (s *file) holds(e *entry, length int64) (bool, error) {
	if e.bytes == 0 {
		return true, nil // The file was checked before such an entry was written.
	}
	if length < e.end {
		return false, nil
	}
	h := crc32.New(castagnoli())
	_, err := io.Copy(h, bufio.NewReaderSize(io.NewSectionReader(s.f, e.end-e.bytes, e.bytes), tailBytes))
	return h.Sum32() == e.sum, err
}

// Intact returns an error unless the file and its journal are as a sink has left them, at whatever moment it died. Begin goes on with a
// file that others have changed, as suits an output. Who reads the file as an input asks Intact before Begin.
func (s *file) Intact() error {
	length, err := s.f.Size()
	if err != nil {
		return err
	}
	boot, last, known, err := s.journal.replay()
	if err != nil {
		return err
	}
	if last == nil || s.journal.damaged {
		return errors.New("the list of its records is damaged")
	}
	counts, err := s.holds(last, length)
	if err != nil {
		return err
	}
	if counts {
		known = last.end
	}
	sameBoot := s.cfg.boot != "" && s.cfg.boot == boot // else a power cut may have left a write without its entry
	if length < known || length > known && sameBoot && (counts || length >= last.end) {
		return fmt.Errorf("it is not the %d bytes that were written", last.end)
	}
	return nil
}

// Written returns the text of the last Write. It is valid until the next one.
func (s *file) Written() []byte { return s.buf }
