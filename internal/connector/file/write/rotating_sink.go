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
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

// finalizeRetryDelay is the delay before the next attempt to finalize a file that is due for rotation. To finalize a file
// is to close it for good, and to record that in the journal.
const finalizeRetryDelay = time.Second

// SeriesConfig configures a sink that writes a series of rotating files, one after the other. Path is required.
type SeriesConfig struct {
	Path   string        // a template with {n} (a running number), {date} (the day, by default in UTC), or both
	Size   int64         // maximum bytes per file, which only a file with a single line exceeds; 0 means no limit
	Every  time.Duration // rotation period; 0 means daily if Path has {date}, and otherwise never
	Header string        // the first line of each file, or "" for none
	Log    *slog.Logger  // nil discards the log

	disk         diskio.DirDisk  // nil means the operating system's file system
	bootID       string          // identifies the machine's current boot; a change means that unsynced writes may be lost
	pipelineInfo sinkRemovalInfo // the pipeline that the written files belong to; set by SeriesConfigFor
	zone         fileseries.Zone // the time zone of {date} and of the rotation periods; set by SeriesConfigFor
	published    string          // connector.SinkEnv.PublishedName
}

// OpenSeries returns a sink that writes rotating files, and locks the series until Close. The sink creates directories
// as needed. It removes files only when the user starts the pipeline over, which calls its method ClearState. As with a
// single file, a record is durable when Write returns, and is stored once even if it is delivered again.
//
// Recovery needs only the current file and one journal for the entire series, so other processes may move or remove a file
// as soon as the sink has closed it.
func OpenSeries(cfg SeriesConfig) (stream.Sink, error) {
	fullSeries := fileseries.Series{Name: cfg.Path, Size: cfg.Size, Every: cfg.Every, Zone: cfg.zone}
	if err := fullSeries.Check(); err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	if cfg.disk == nil {
		cfg.disk = diskio.OS{}
		cfg.bootID = platform.BootID()
	}
	s := &rotatingSink{template: cfg.Path, published: cfg.published, disk: cfg.disk, maxFileBytes: cmp.Or(cfg.Size, math.MaxInt64)}
	s.dir, s.series = fullSeries.Split()
	s.hiddenPrefix = filepath.Join(s.dir, seriesPrefix(s.series))
	s.current = newFileSink(FileConfig{Path: cfg.Path, Header: cfg.Header, Disk: cfg.disk, Log: cfg.Log, bootID: cfg.bootID})
	s.writtenFiles = newWrittenFileList(cfg.disk, s.dir, s.series.Name, cfg.pipelineInfo)
	s.current.ownedByRotatingSink = true
	s.current.journal = &journal{disk: cfg.disk, path: s.hiddenPrefix + ".seen", minCompactBytes: minJournalCompactBytes}
	if err := s.acquireLock(); err != nil {
		return nil, err
	}
	return s, nil
}

// seriesPrefix returns how the names of a rotating sink's journal, lock file and staged files start.
func seriesPrefix(series fileseries.Series) string {
	return "." + strings.ReplaceAll(series.Name, "/", "%")
}

// rotatingSink writes to one file at a time, and starts the next one when a size or time limit is reached. Like
// fileSink, the sink for a single file, it achieves exactly-once output with a journal: a hidden file, whose name ends in
// ".seen", that records what has been written.
//
// A Write that fits into the current file is delegated to a fileSink. Any other Write must update several files
// atomically, which writeAcrossFiles does. It first writes each new file under a hidden name, as a staged file. It then
// commits the staged files in the journal, and finally renames them to their final names, which publishes them.
type rotatingSink struct {
	template     string            // the path with its placeholders
	published    string            // SeriesConfig.published
	dir          string            // the directory that contains all files
	series       fileseries.Series // the template, relative to dir
	hiddenPrefix string            // the common prefix of the paths of the journal, the lock file and the staged files
	maxFileBytes int64
	disk         diskio.DirDisk

	// mu protects the fields below. It serializes the rotation timer with the sink's caller, and so is held during disk
	// I/O.
	mu           sync.Mutex
	lock         diskio.File // the lock file; nil when closed
	current      *fileSink   // holds the journal, and the current file if current.f is not nil
	state        rotationState
	writtenFiles writtenFileList // tells --from-start, which discards a pipeline's state and output, which files to remove
	rotateAt     time.Time       // when the period of the current file ends; zero means never
	rotateTimer  *time.Timer

	// stagingWriteAbandoned reports whether weir gave up on the Write that staged the files in state.Pending, and handed its
	// records to other nodes.
	stagingWriteAbandoned func() bool
}

// rotationState is the progress of a rotating sink. It is stored as JSON in the journal's metadata. File names are
// relative to the sink's directory.
type rotationState struct {
	Open    string   `json:"open,omitempty"`    // the name of the current file, which the journal's entries describe; "" if all files are closed
	Number  int64    `json:"number"`            // the last {n} that was used
	Staged  int64    `json:"staged"`            // how many staged files have been committed in total
	Pending []string `json:"pending,omitempty"` // the final names of the committed staged files that may not be renamed yet
}

// acquireLock locks the series, unless this sink already holds the lock.
func (s *rotatingSink) acquireLock() (err error) {
	if s.lock == nil {
		s.lock, err = diskio.LockSeries(s.disk, s.hiddenPrefix, s.template)
	}
	return err
}

// Path returns the path template, with its placeholders.
func (s *rotatingSink) Path() string { return cmp.Or(s.published, s.template) }

// Begin recovers from the previous process. It truncates the file that was left open to the size that the journal has
// recorded, and finalizes that file. A fresh run, which starts from the beginning instead of resuming, also discards the
// dedup sets, but keeps all files.
func (s *rotatingSink) Begin(ctx context.Context, fresh bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.beginLocked(ctx, fresh)
}

// beginLocked implements Begin. The caller must hold s.mu.
func (s *rotatingSink) beginLocked(ctx context.Context, fresh bool) error {
	if err := s.acquireLock(); err != nil {
		return err
	}
	s.closeCurrent()
	if err := s.recoverFiles(ctx); err != nil {
		return s.handleError(err)
	}
	// If the list of written files is missing, inferWrittenFiles reconstructs it.
	if err := s.writtenFiles.createIfMissing(s.inferWrittenFiles); err != nil {
		return s.handleError(err)
	}
	if fresh {
		s.current.journal.liveBySource = nil // the journal's index of the dedup sets
	}
	// Continue after the highest {n} that is on disk.
	s.state.Number = max(s.state.Number, s.series.Last(s.disk.ListSeries(s.dir, s.series)))
	if err := s.finalizeCurrent(); err != nil {
		return s.handleError(err)
	}
	s.current.started, s.current.fatalErr = true, nil
	return nil
}

// Load returns the stored dedup set of a source, so that a resumed run can drop the records that it has already
// written.
func (s *rotatingSink) Load(ctx context.Context, source uint64) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current.Load(ctx, source)
}

// Write stores the records and the update to the dedup set, and returns once both are durable. After a stream.Retry,
// the next call must pass the same records.
func (s *rotatingSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.current.fatalErr != nil:
		return s.current.fatalErr
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !s.current.started:
		if err := s.beginLocked(ctx, true); err != nil { // Begin was not called, so treat this as a fresh run.
			return err
		}
	// The previous Write committed its staged files, but failed to rename them, so publish does that now. Normally this call
	// is the retry of that Write, and the files hold its records already. If that Write was abandoned, these are other
	// records, which must still be written.
	case len(s.state.Pending) > 0:
		if err := s.publish(); err != nil || !s.stagingWriteAbandoned() {
			return s.handleError(err)
		}
	}
	now := time.Now()
	if err := s.selectCurrentFile(ctx, now); err != nil {
		return s.handleError(err)
	}
	// Use the current file if the records are sure to fit into it, even if they do not compress.
	if s.current.f != nil && int64(textformat.MaxTextSize(records)) <= s.current.TextCapacity(s.maxFileBytes-s.current.size) {
		return s.current.Write(ctx, records, seen)
	}
	return s.handleError(s.writeAcrossFiles(ctx, records, seen, now))
}

// selectCurrentFile finalizes the current file if its period has ended or another process has moved it away. If the
// template has no {n}, it then reopens today's file for appending, provided that the file exists.
func (s *rotatingSink) selectCurrentFile(ctx context.Context, now time.Time) error {
	if s.current.f != nil && (s.isRotationDue(now) || !s.current.f.Named()) { // Named is false if the file has left its path.
		if err := s.finalizeCurrent(); err != nil {
			return err
		}
	}
	if s.current.f != nil || s.series.Numbered() {
		return nil
	}
	state := s.state
	state.Open = s.series.Path(now, 0) // The template has no {n}, so the number is unused.
	if !s.disk.Exists(filepath.Join(s.dir, state.Open)) {
		return nil
	}
	var size int64
	err := s.openCurrent(state.Open)
	if err == nil {
		size, err = s.current.findAppendOffset(ctx, true) // true: keep and terminate a partial last line
	}
	if err == nil {
		err = s.truncateCurrent(size)
	}
	if err == nil {
		err = s.writtenFiles.add(state.Open, size)
	}
	if err == nil {
		err = s.saveState(state, size)
	}
	if err != nil {
		s.closeCurrent()
		return err
	}
	s.current.size = size
	s.scheduleRotation(s.series.End(now)) // at the end of the current rotation period
	return nil
}

func (s *rotatingSink) isRotationDue(now time.Time) bool {
	return !s.rotateAt.IsZero() && !now.Before(s.rotateAt)
}

// scheduleRotation arranges for the current file to be finalized at rotateAt, even if no more records arrive. A zero
// time cancels the timer.
func (s *rotatingSink) scheduleRotation(rotateAt time.Time) {
	if s.rotateTimer != nil {
		s.rotateTimer.Stop()
	}
	s.rotateAt = rotateAt
	if !rotateAt.IsZero() {
		s.rotateTimer = time.AfterFunc(time.Until(rotateAt), s.rotateIfDue)
	}
}

// rotateIfDue is the callback of the rotation timer.
func (s *rotatingSink) rotateIfDue() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current.f == nil || s.current.fatalErr != nil || s.rotateAt.IsZero() {
		return
	}
	if !s.isRotationDue(time.Now()) { // The clock was set back.
		s.scheduleRotation(s.rotateAt)
	} else if s.handleError(s.finalizeCurrent()) != nil { // The next Write reports the error.
		s.rotateTimer.Reset(finalizeRetryDelay)
	}
}

func (s *rotatingSink) openCurrent(name string) error {
	s.current.cfg.Path = filepath.Join(s.dir, name)
	return s.current.openAndLock()
}

// truncateCurrent truncates the current file to size, and syncs it.
func (s *rotatingSink) truncateCurrent(size int64) error {
	return errors.Join(s.current.f.Truncate(size), s.current.f.Sync())
}

// finalizeCurrent removes the current file from the journal and closes it. Recovery never touches that file again.
func (s *rotatingSink) finalizeCurrent() error {
	state := s.state
	state.Open = ""
	if err := s.saveState(state, 0); err != nil {
		return err
	}
	s.closeCurrent()
	return nil
}

// closeCurrent closes the current file, whose content is already durable, without updating the journal.
func (s *rotatingSink) closeCurrent() {
	if s.current.f != nil {
		_ = s.current.f.Close()
	}
	s.current.f, s.current.size = nil, 0
	s.scheduleRotation(time.Time{})
}

// saveState makes state durable by rewriting the journal, with state as its metadata and with the entries that are still
// needed. size is the size of the file state.Open.
func (s *rotatingSink) saveState(state rotationState, size int64) error {
	j := s.current.journal
	oldMetadata := j.metadata
	j.metadata, _ = json.Marshal(state) // Marshaling strings and numbers cannot fail.
	err := s.disk.MkdirAll(s.dir)
	if err == nil {
		err = j.rewrite(s.current.cfg.bootID, size)
	}
	if err != nil {
		j.metadata = oldMetadata
		return err
	}
	s.state = state
	return nil
}

// handleError classifies the error of an operation. Unless the error can be retried, as for a full disk, it also stops
// all further writes. The failed operation may have changed the journal on disk, without the sink's state in memory
// reflecting that.
func (s *rotatingSink) handleError(err error) error {
	if _, retry := stream.RetryAfter(err); err == nil || retry {
		return err
	}
	err = s.current.classifyError(err)
	if _, retry := stream.RetryAfter(err); !retry {
		s.current.fatalErr = err
	}
	return err
}

// Close finalizes the current file and unlocks the series.
func (s *rotatingSink) Close() (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lock == nil {
		return nil
	}
	if s.current.f != nil && s.current.fatalErr == nil {
		err = s.finalizeCurrent()
	}
	s.closeCurrent()
	err = errors.Join(err, s.current.journal.close(), s.lock.Close())
	s.lock, s.current.started = nil, false
	return err
}
