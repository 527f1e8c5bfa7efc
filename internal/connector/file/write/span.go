package write

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"weir/stream"
)

// A Write that begins files of a series counts as a whole or not at all, in three steps:
//
//	stage    the open file gets the lines that fit, and each new file is written under a hidden name
//	commit   a new journal has what was seen, and the names that the staged files are to get
//	publish  they get these names
//
// After a crash, mend undoes a Write that was not committed, and publishes one that was.

// span writes text that needs new files.
func (s *fileSeries) span(ctx context.Context, text []byte, seen stream.Seen, now time.Time) error {
	part, j := s.part, s.part.journal
	if err := s.made.tidy(); err != nil {
		return err
	}
	var tail []byte
	if part.f != nil {
		if err := part.begin(ctx); err != nil {
			return err
		}
		tail, text = part.FitLines(text, s.limit-part.size, false)
	}
	// The entry names one byte more than is written. So it never counts in this journal, and mend cuts the tail off.
	e := entryOf(seen, part.size, int64(len(tail))+1)
	at, size := s.at, part.size+int64(len(tail))
	err := j.put(&e)
	if err == nil && len(tail) > 0 {
		_, err = part.f.WriteAt(tail, part.size)
		err = errors.Join(err, part.f.Sync())
	}
	for err == nil && len(text) > 0 {
		var p []byte
		p, text = part.FitLines(text, s.limit, true)
		size = int64(len(p))
		err = s.stage(&at, p, now)
	}
	err = cmp.Or(err, abandoned(ctx))
	if err == nil {
		err = s.commit(&e, at, size)
	}
	if err != nil {
		return s.undo(err)
	}
	if len(at.Pending) == 0 { // It was all in the tail.
		part.size = size
		return nil
	}
	s.givenUp = func() bool { return abandoned(ctx) != nil }
	s.release()
	part.size = size
	s.ends = s.names.End(now)
	return s.publish()
}

// staged returns the path of staged file i.
func (s *fileSeries) staged(i int64) string { return fmt.Sprintf("%s.%d", s.hidden, i) }

// stage writes the next file under a hidden name, and adds it to at.
func (s *fileSeries) stage(at *place, p []byte, now time.Time) error {
	for taken := true; taken; taken = s.names.Numbered() && s.disk.Exists(filepath.Join(s.dir, at.Open)) {
		at.Number++
		at.Open = s.names.Path(now, at.Number)
	}
	if err := s.disk.MkdirAll(s.dir); err != nil {
		return err
	}
	if err := s.made.add(at.Open, 0); err != nil {
		return err
	}
	f, err := s.disk.Open(s.staged(at.Staged))
	if err != nil {
		return err
	}
	at.Staged++
	at.Pending = append(at.Pending, at.Open)
	_, err = f.WriteAt(p, 0)
	return errors.Join(err, f.Truncate(int64(len(p))), f.Sync(), f.Close())
}

// commit replaces the journal by one in which the entry counts.
func (s *fileSeries) commit(e *entry, at place, size int64) error {
	if len(at.Pending) > 0 {
		if err := s.disk.SyncDir(s.dir); err != nil {
			return err
		}
	}
	j := s.part.journal
	length, before := j.size, j.live[e.source]
	if before != nil {
		j.live[e.source] = new(*before)
	}
	j.keep(e)
	err := s.note(at, size)
	if err != nil {
		j.size, j.live[e.source] = length, before
		if before == nil {
			delete(j.live, e.source)
		}
	}
	return err
}

// undo takes back a Write that was abandoned or found the disk full, so that it can be tried again. After any other error the sink
// stops, and mend finds out whether the Write was committed.
func (s *fileSeries) undo(cause error) error {
	if _, retry := stream.RetryAfter(s.part.failed(cause)); !retry {
		return cause
	}
	var err error
	if s.part.f != nil {
		err = s.cutPart(s.part.size)
	}
	if err == nil {
		err = errors.Join(s.part.journal.drop(), s.dropStaged())
	}
	if err != nil {
		return fmt.Errorf("%v; what was written of it stays: %v", cause, err)
	}
	return cause
}

// dropStaged removes the staged files that are not committed, the last one first.
func (s *fileSeries) dropStaged() error {
	i := s.at.Staged
	for s.disk.Exists(s.staged(i)) {
		i++
	}
	for i--; i >= s.at.Staged; i-- {
		if err := s.disk.Remove(s.staged(i)); err != nil {
			return err
		}
	}
	return nil
}

// publish gives the committed files their names. The last one stays open.
func (s *fileSeries) publish() error {
	if err := s.rename(); err != nil {
		return err
	}
	if s.disk.Exists(filepath.Join(s.dir, s.at.Open)) {
		if err := s.openPart(s.at.Open); err != nil {
			return err
		}
		s.closeAt(s.ends)
	} else if err := s.closePart(); err != nil { // Somebody was quick to move it.
		return err
	}
	s.at.Pending = nil
	return nil
}

// rename names the committed files that are still staged, in their order.
func (s *fileSeries) rename() error {
	dirs := make(map[string]bool)
	for i, name := range s.at.Pending {
		from, to := s.staged(s.at.Staged-int64(len(s.at.Pending)-i)), filepath.Join(s.dir, name)
		if s.disk.Exists(from) {
			if err := cmp.Or(s.disk.MkdirAll(filepath.Dir(to)), s.disk.Rename(from, to)); err != nil {
				return err
			}
		}
		if s.disk.Exists(to) { // A process that was killed may have renamed it without a sync.
			dirs[s.dir], dirs[filepath.Dir(to)] = true, true
		}
	}
	for dir := range dirs {
		if err := s.disk.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// mend reads the journal, and makes the files what it says.
func (s *fileSeries) mend(ctx context.Context) error {
	j := s.part.journal
	_, last, _, err := j.replay()
	if err != nil {
		return err
	}
	s.at = place{}
	if len(j.note) > 0 {
		if err := json.Unmarshal(j.note, &s.at); err != nil {
			return fmt.Errorf("%s was written by another version of weir: %w", j.path, err)
		}
	}
	if err := errors.Join(s.rename(), s.dropStaged()); err != nil {
		return err
	}
	s.at.Pending = nil
	if s.at.Open == "" || !s.disk.Exists(filepath.Join(s.dir, s.at.Open)) {
		if last != nil && (last.bytes == 0 || j.settled) {
			j.keep(last)
		}
		return s.part.damaged()
	}
	if err := s.openPart(s.at.Open); err != nil {
		return err
	}
	size, err := s.part.resume(ctx)
	if err != nil {
		return err
	}
	return s.cutPart(size)
}
