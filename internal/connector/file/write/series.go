package write

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"math"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"weir/internal/base/platform"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

// closeAgain is the pause before another try to close a file whose time is over.
const closeAgain = time.Second

// SeriesConfig says which files a sink writes one after the other. Path is needed.
type SeriesConfig struct {
	Path   string        // has {n}, a running number, or {date}, the day in UTC, or both
	Size   int64         // the most bytes of a file, unless it has only one line; 0 = no limit
	Every  time.Duration // the period of a file; 0 = a day if Path has {date}, else none
	Header string        // the first line of each file; "" = none
	Log    *slog.Logger  // nil = discard

	disk  tree            // nil = the system's
	boot  string          // as in FileConfig
	owner owner           // SeriesConfigFor sets it.
	zone  fileseries.Zone // likewise
}

// OpenSeries locks a series of files until Close. It makes their directories, and only Forget removes a file. A Write promises what
// that of OpenFile does. All files share one journal, so others may move or remove a file as soon as it is closed.
func OpenSeries(cfg SeriesConfig) (stream.Sink, error) {
	all := fileseries.Series{Name: cfg.Path, Size: cfg.Size, Every: cfg.Every, Zone: cfg.zone}
	if err := all.Check(); err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	if cfg.disk == nil {
		cfg.disk = systemDisk{}
		cfg.boot = platform.BootID()
	}
	s := &fileSeries{path: cfg.Path, disk: cfg.disk, limit: cmp.Or(cfg.Size, math.MaxInt64)}
	s.dir, s.names = all.Split()
	s.hidden = filepath.Join(s.dir, "."+strings.ReplaceAll(s.names.Name, "/", "%"))
	s.part = newFile(FileConfig{Path: cfg.Path, Header: cfg.Header, Disk: cfg.disk, Log: cfg.Log, boot: cfg.boot})
	s.made = madeOf(cfg.disk, s.dir, s.names.Name, cfg.owner)
	s.part.ofSeries = true
	s.part.journal = &journal{disk: cfg.disk, path: s.hidden + ".seen", min: journalMin}
	if err := s.take(); err != nil {
		return nil, err
	}
	return s, nil
}

// fileSeries is the sink of files that rotate. A Write that fits into the open file is that of a plain file. All others go through span.
type fileSeries struct {
	path   string
	dir    string            // that all files are below
	names  fileseries.Series // relative to dir
	hidden string            // how the paths of the journal, the lock and the staged files begin
	limit  int64             // bytes of a file
	disk   tree

	mu    sync.Mutex // keeps the timer and the caller apart, so it is held while they wait for the disk
	lock  File       // nil when closed
	part  *file      // the open file, if its f is set; it has the journal
	at    place
	made  made
	ends  time.Time // of part; zero: never
	timer *time.Timer

	givenUp func() bool // It reports whether the Write of the pending files was abandoned.
}

// place is how far a series is. It is the note of the journal. Names are relative to the directory of the series.
type place struct {
	Open    string   `json:"open,omitempty"`    // the file that the journal's entries are about; "" = all are closed
	Number  int64    `json:"number"`            // the last {n}
	Staged  int64    `json:"staged"`            // counts the staged files that were committed
	Pending []string `json:"pending,omitempty"` // the names that the last of these are to get
}

// take locks the series, unless it is locked.
func (s *fileSeries) take() (err error) {
	if s.lock == nil {
		s.lock, err = lockSeries(s.disk, s.hidden, s.path)
	}
	return err
}

// lockSeries locks the files of a name by the file hidden.lock.
func lockSeries(disk tree, hidden, name string) (File, error) {
	dir := filepath.Dir(hidden)
	if err := disk.MkdirAll(dir); err != nil {
		return nil, newDiskError(dir, err)
	}
	f, err := disk.Open(hidden + ".lock")
	if err != nil {
		return nil, newDiskError(name, err)
	}
	if err := f.Lock(); err != nil {
		_ = f.Close() // Nothing was written.
		if locked, ok := errors.AsType[*LockedError](err); ok {
			locked.Path = name
		}
		return nil, err
	}
	_, _ = f.WriteAt([]byte("weir locks this file while it writes.\n"), 0) // It is only for people, who may remove an empty file.
	return f, nil
}

// Path is the name with its placeholders.
func (s *fileSeries) Path() string { return s.path }

// Begin closes the file that an earlier process left open, without what was not acked. A fresh run forgets what was seen, and keeps
// all files.
func (s *fileSeries) Begin(ctx context.Context, fresh bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.begin(ctx, fresh)
}

func (s *fileSeries) begin(ctx context.Context, fresh bool) error {
	if err := s.take(); err != nil {
		return err
	}
	s.release()
	if err := s.mend(ctx); err != nil {
		return s.failed(err)
	}
	if err := s.made.begin(s.madeEarlier); err != nil {
		return s.failed(err)
	}
	if fresh {
		s.part.journal.live = nil
	}
	s.at.Number = max(s.at.Number, s.names.Last(s.disk.Find(s.dir, s.names)))
	if err := s.closePart(); err != nil {
		return s.failed(err)
	}
	s.part.begun, s.part.broken = true, nil
	return nil
}

// Load returns what the sink had seen of a source before this run resumed.
func (s *fileSeries) Load(ctx context.Context, source uint64) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.part.Load(ctx, source)
}

// Write writes the records and what was seen, and waits for the disk. After a Retry, the next Write must be the same one.
func (s *fileSeries) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.part.broken != nil:
		return s.part.broken
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !s.part.begun:
		if err := s.begin(ctx, true); err != nil {
			return err
		}
	case len(s.at.Pending) > 0: // The last try has committed these records, unless it was abandoned and these are others.
		if err := s.publish(); err != nil || !s.givenUp() {
			return s.failed(err)
		}
	}
	now := time.Now()
	if err := s.choosePart(ctx, now); err != nil {
		return s.failed(err)
	}
	if s.part.f != nil && int64(textBytes(rs)) <= s.part.TextCapacity(s.limit-s.part.size) {
		return s.part.Write(ctx, rs, seen)
	}
	return s.failed(s.span(ctx, s.part.lines(nil, rs), seen, now))
}

// choosePart closes a file whose time is over, or that somebody has moved away. Without {n}, it opens today's file if that is there.
func (s *fileSeries) choosePart(ctx context.Context, now time.Time) error {
	if s.part.f != nil && (s.due(now) || !s.part.f.Named()) {
		if err := s.closePart(); err != nil {
			return err
		}
	}
	if s.part.f != nil || s.names.Numbered() {
		return nil
	}
	at := s.at
	at.Open = s.names.Path(now, 0)
	if !s.disk.Exists(filepath.Join(s.dir, at.Open)) {
		return nil
	}
	var size int64
	err := s.openPart(at.Open)
	if err == nil {
		size, err = s.part.end(ctx, true)
	}
	if err == nil {
		err = cmp.Or(s.cutPart(size), s.made.add(at.Open, size))
	}
	if err == nil {
		err = s.note(at, size)
	}
	if err != nil {
		s.release()
		return err
	}
	s.part.size = size
	s.closeAt(s.names.End(now))
	return nil
}

func (s *fileSeries) due(now time.Time) bool { return !s.ends.IsZero() && !now.Before(s.ends) }

// closeAt has the open file closed at a time, also if no record comes.
func (s *fileSeries) closeAt(ends time.Time) {
	if s.timer != nil {
		s.timer.Stop()
	}
	s.ends = ends
	if !ends.IsZero() {
		s.timer = time.AfterFunc(time.Until(ends), s.closeIfDue)
	}
}

func (s *fileSeries) closeIfDue() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.part.f == nil || s.part.broken != nil || s.ends.IsZero() {
		return
	}
	if !s.due(time.Now()) { // The clock was set back.
		s.closeAt(s.ends)
	} else if s.failed(s.closePart()) != nil { // The next Write reports it.
		s.timer.Reset(closeAgain)
	}
}

func (s *fileSeries) openPart(name string) error {
	s.part.cfg.Path = filepath.Join(s.dir, name)
	return s.part.open()
}

// cutPart truncates the open file to size, and syncs it.
func (s *fileSeries) cutPart(size int64) error {
	return errors.Join(s.part.f.Truncate(size), s.part.f.Sync())
}

// closePart takes the open file out of the journal, so that the sink never looks at it again.
func (s *fileSeries) closePart() error {
	at := s.at
	at.Open = ""
	if err := s.note(at, 0); err != nil {
		return err
	}
	s.release()
	return nil
}

// release lets go of the open file, all of which is on the disk.
func (s *fileSeries) release() {
	if s.part.f != nil {
		_ = s.part.f.Close()
	}
	s.part.f, s.part.size = nil, 0
	s.closeAt(time.Time{})
}

// note makes a place durable, together with all entries of the journal. size is that of the place's open file.
func (s *fileSeries) note(at place, size int64) error {
	j := s.part.journal
	before := j.note
	j.note, _ = json.Marshal(at) // It has only texts and numbers.
	err := s.disk.MkdirAll(s.dir)
	if err == nil {
		err = j.rewrite(s.part.cfg.boot, size)
	}
	if err != nil {
		j.note = before
		return err
	}
	s.at = at
	return nil
}

// failed is the error of an operation. Unless the disk is only full, nothing more is written: the journal may say more than the sink knows.
func (s *fileSeries) failed(err error) error {
	if _, retry := stream.RetryAfter(err); err == nil || retry {
		return err
	}
	err = s.part.failed(err)
	if _, retry := stream.RetryAfter(err); !retry {
		s.part.broken = err
	}
	return err
}

// Close closes the open file for good, and unlocks the series.
func (s *fileSeries) Close() (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lock == nil {
		return nil
	}
	if s.part.f != nil && s.part.broken == nil {
		err = s.closePart()
	}
	s.release()
	err = errors.Join(err, s.part.journal.close(), s.lock.Close())
	s.lock, s.part.begun = nil, false
	return err
}
