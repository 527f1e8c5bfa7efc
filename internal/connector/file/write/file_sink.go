package write

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"weir/internal/base/platform"
	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/textformat"
	"weir/internal/failure/health"
	"weir/stream"
)

// FileConfig configures a sink that writes to a single file. Path is required.
//
// A fresh run is a new run of the pipeline, as opposed to one that resumes after a restart. By default, a fresh run
// empties the file.
type FileConfig struct {
	Path   string
	Append bool         // a fresh run appends to the existing content, as `>>` does
	Keep   bool         // preserve the output of another run: a fresh run renames it to PATH.1, or to the next free number
	Header string       // the first line of the file, or "" for none
	Hasty  bool         // skip fsync, for a file that is of no use after a power failure
	Disk   diskio.Disk  // nil means the operating system's file system
	Log    *slog.Logger // nil discards the log

	// bootID identifies the current boot of the machine. While it is unchanged there has been no power failure, so even
	// unsynced writes are all present and in order. OpenFile sets it if Disk is nil. An empty ID means unknown.
	bootID string

	// The fields below are set only for a sink that is built from a pipeline file. upstream says where the taps that feed
	// the sink start in a fresh run. A tap may deliver only new lines. Emptying the file would then lose records that are not
	// read again.
	upstream connector.UpstreamTaps
	pipeline string
	// published and hidesCopies are connector.SinkEnv.PublishedName and HidesCopies.
	published   string
	hidesCopies bool
}

// OpenFile returns a sink for the file at cfg.Path, which it creates if necessary. The file is locked until Close, so a
// second OpenFile on this machine fails. Existing content is left alone until a run starts (see Begin), and with Append
// even then. If the name ends in .gz or .zst, the text is compressed.
//
// When Write returns nil, both the records and the dedup set that comes with them (stream.Seen, which identifies the
// records written so far) survive a power failure. The dedup set is stored in a hidden journal named .NAME.seen. A
// failed Write is rolled back. Its error is a stream.Retry if the disk is full, and otherwise a *stream.ConfigError,
// because retrying does not repair a disk.
//
// A path that is not a regular file (a pipe, a terminal, /dev/null) is treated as a plain io.Writer: it is not emptied,
// locked, compressed or synced, and the sink has no Begin method. Opening a named pipe blocks until it has a reader.
func OpenFile(cfg FileConfig) (stream.Sink, error) {
	if cfg.Disk == nil {
		cfg.Disk = diskio.OS{SkipSync: cfg.Hasty}
		cfg.bootID = platform.BootID()
		if info, err := os.Stat(cfg.Path); err == nil && !info.Mode().IsRegular() && !info.IsDir() {
			f, err := os.OpenFile(cfg.Path, os.O_WRONLY|syscall.O_NOCTTY, 0)
			if err != nil {
				return nil, diskio.NewDiskError(cfg.Path, err)
			}
			// The header line waits in the buffer, and goes out with the first Write.
			return &writerSink{w: f, name: cfg.Path, closer: f, buf: textformat.FormatOf("", cfg.Header).Header()}, nil
		}
	}
	s := newFileSink(cfg)
	if err := s.openAndLock(); err != nil {
		return nil, err
	}
	resolvedPath := cfg.Path
	if _, ok := cfg.Disk.(diskio.OS); ok { // For a symlink such as /dev/stdout, the journal goes next to the target.
		if target, err := filepath.EvalSymlinks(cfg.Path); err == nil {
			resolvedPath = target
		}
	}
	s.journal = newJournal(cfg.Disk, resolvedPath)
	return s, nil
}

// fileSink writes records to a regular file exactly once, even across crashes and power failures.
//
// Each Write takes three steps:
//
//  1. Append an entry to the journal. It has the update to the dedup set, and the offset and checksum of the new text.
//  2. Append the text to the file.
//  3. Sync both files in parallel.
//
// After a crash, the last journal entry counts only if the file holds the bytes that it describes. Otherwise those
// bytes are truncated, and their records are redelivered. The file and the dedup set therefore always agree. Text that
// the journal's markers show to be another process's change is kept instead (see hasExternalChange).
type fileSink struct {
	textformat.Format // the header line and the compression
	cfg               FileConfig
	journal           *journal
	// ownedByRotatingSink is set if the file is one of a series that a rotatingSink writes. That sink stores its own state in
	// the journal's metadata field, which the fileSink must then leave alone.
	ownedByRotatingSink bool

	f        diskio.File // open and locked, or nil when closed
	started  bool        // Begin has run, so size is valid
	fatalErr error       // set when a failure leaves the sink unusable, as after a failed rollback
	size     int64       // bytes in the file, all of them durable
	// sizeWithoutText is the size up to which the file has no text yet, and so still needs its header. It is 0, except that a
	// compressed file starts with an empty gzip or zstd frame.
	sizeWithoutText int64
	buf             []byte // the text of the last Write
	compressed      []byte // the same text after compression
}

func newFileSink(cfg FileConfig) *fileSink {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	s := &fileSink{cfg: cfg, Format: textformat.FormatOf(cfg.Path, cfg.Header)}
	if s.IsCompressed() && cfg.Header != "" {
		s.sizeWithoutText = int64(len(s.AppendFrame(nil, nil)))
	}
	return s
}

// openAndLock opens and locks the file, unless it is already open.
func (s *fileSink) openAndLock() error {
	if s.f != nil {
		return nil
	}
	f, err := s.cfg.Disk.Open(s.cfg.Path)
	if err != nil {
		return diskio.NewDiskError(s.cfg.Path, err)
	}
	if err := f.Lock(); err != nil {
		_ = f.Close() // Nothing was written.
		return err
	}
	s.f = f
	return nil
}

// Path returns the file's path. The node records the paths that a run has started to write, and so can tell Begin whether
// the run is fresh.
func (s *fileSink) Path() string { return cmp.Or(s.cfg.published, s.cfg.Path) }

// Begin prepares the file for a run of its pipeline. A fresh run replaces, renames or appends to the existing content,
// depending on the configuration. A run that resumes after its node has restarted continues after the last acked
// record, and recovers its dedup set from the journal. It truncates any unacked text, because those records are
// redelivered.
//
// Begin reopens the file if it was closed, or if the path now refers to another file. If Begin is never called, the
// first Write starts a fresh run.
func (s *fileSink) Begin(ctx context.Context, fresh bool) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	// Named reports whether the path still leads to the open file. After logrotate, for example, it does not.
	if s.f != nil && !s.f.Named() {
		if err := s.Close(); err != nil {
			return err
		}
	}
	if err := s.openAndLock(); err != nil {
		return err
	}
	// size is how many bytes of the existing content are kept.
	size, err := s.applyStartPolicy(ctx, fresh)
	if err != nil {
		return s.classifyError(err)
	}
	if fresh {
		s.journal.liveBySource = nil // Forget the stored dedup sets of all sources, so that the rewrite below drops them.
		s.journal.damaged = false
	}
	s.size, err = s.truncateAndRewriteJournal(size)
	if err != nil {
		return s.classifyError(err)
	}
	s.started, s.fatalErr = true, nil
	return nil
}

// maxPreservedOutputs limits how many outputs of earlier runs are preserved. It is more than anybody looks at.
const maxPreservedOutputs = 100

// preservePreviousOutput renames the file to PATH.N and creates a new one, if the file holds the output of another run.
// That output may be the only copy of acked records. A file without a journal was not written by weir, and is
// preserved only if the taps may not deliver its lines again.
func (s *fileSink) preservePreviousOutput() error {
	length, err := s.f.Size()
	if err != nil || length == 0 {
		return err
	}
	_, lastEntry, _, err := s.journal.replay()
	writtenByWeir := lastEntry != nil || s.journal.damaged
	mayBeOnlyCopy := writtenByWeir || s.cfg.upstream.Continues || s.cfg.upstream.Streams
	if err != nil || !mayBeOnlyCopy {
		return err
	}
	for i := 1; i <= maxPreservedOutputs; i++ {
		name := fmt.Sprintf("%s.%d", s.cfg.Path, i)
		f, err := s.cfg.Disk.Open(name)
		if err != nil {
			return err
		}
		length, err := f.Size()
		if err = errors.Join(err, f.Close()); err != nil {
			return err
		}
		if length > 0 {
			continue
		}
		if err := s.cfg.Disk.Rename(s.cfg.Path, name); err != nil {
			return err
		}
		s.cfg.Log.Warn("the output belongs to another run, so it was renamed", "file", s.cfg.Path, "kept", name)
		_ = s.f.Close() // The content is already durable.
		s.f = nil
		return s.openAndLock()
	}
	return &stream.ConfigError{Err: fmt.Errorf("%s belongs to another run, and so do %[1]s.1 to %[1]s.%d: move them away", s.cfg.Path, maxPreservedOutputs)}
}

// prepareForWrite calls Begin if nobody has, and adapts to changes that other processes have made to the file. It
// recreates a file that was moved or removed, and continues at the file's current end. Otherwise new text would be
// lost, follow a hole, or overwrite somebody else's text.
func (s *fileSink) prepareForWrite(ctx context.Context) error {
	if !s.started {
		return s.Begin(ctx, true) // as a fresh run
	}
	if s.f != nil && !s.f.Named() { // The file was moved or removed.
		_ = s.f.Close() // Everything that was acked is already durable.
		s.f = nil
	}
	if err := s.openAndLock(); err != nil {
		return s.classifyError(err)
	}
	length, err := s.f.Size()
	if err != nil {
		return s.classifyError(err)
	}
	if length == s.size {
		return nil
	}
	s.handleExternalChange(length, s.size)
	size, err := s.findAppendOffset(ctx, true)
	if err == nil {
		size, err = s.truncateAndRewriteJournal(size)
	}
	if err != nil {
		return s.classifyError(err)
	}
	s.size = size
	return nil
}

// handleExternalChange logs a warning that another process has changed the file, and updates the journal's metadata.
//
// The metadata has the offset from which all text was written by this sink, so that the flag --from-start can remove that
// text and nothing else. After an external change there is no such offset, unless the file is empty. The special value
// mixedOwnership records that.
func (s *fileSink) handleExternalChange(actualSize, expectedSize int64) {
	msg := "another process has written to the output: its data is kept"
	if actualSize < expectedSize {
		msg = "the output is shorter than what was written: the missing records will not be redelivered"
	}
	if actualSize == 0 {
		s.setOwnedFrom(0) // Everything from offset 0 on will be the sink's.
	} else {
		s.setOwnedFrom(mixedOwnership)
	}
	s.cfg.Log.Warn(msg, "file", s.cfg.Path, "bytes", actualSize, "written", expectedSize)
}

// truncateAndRewriteJournal truncates the file to size, syncs it, and rewrites the journal to match. It returns the new
// size. That is larger than requested for an empty compressed file, which needs one empty frame to be valid.
func (s *fileSink) truncateAndRewriteJournal(size int64) (int64, error) {
	// Even a truncation that changes nothing would set the modification time, which tools such as make rely on.
	if length, err := s.f.Size(); err != nil {
		return 0, err
	} else if length != size {
		if err := s.f.Truncate(size); err != nil {
			return 0, err
		}
	}
	if s.IsCompressed() && size == 0 {
		s.compressed = s.AppendFrame(s.compressed[:0], nil)
		if _, err := s.f.WriteAt(s.compressed, 0); err != nil {
			return 0, err
		}
		size = int64(len(s.compressed))
	}
	if err := s.f.Sync(); err != nil {
		return 0, err
	}
	return size, s.journal.rewrite(s.cfg.bootID, size) // rewrite also syncs the directory, which makes the file's name durable.
}

// findAppendOffset returns the offset after the last complete line, or after the last complete frame of a compressed
// file. If keepPartialLine is set, an unterminated last line is kept, and a newline is appended to complete it.
func (s *fileSink) findAppendOffset(ctx context.Context, keepPartialLine bool) (int64, error) {
	length, err := s.f.Size()
	if err != nil {
		return 0, err
	}
	if s.IsCompressed() {
		size, err := s.ValidPrefixSize(ctx, s.f, length)
		if damaged, ok := errors.AsType[*textformat.DamagedError](err); ok {
			damaged.Path = s.cfg.Path
		}
		return size, err
	}
	size, err := lastLineEnd(s.f, length)
	if err == nil && keepPartialLine && length > size {
		_, err = s.f.WriteAt([]byte{'\n'}, length)
		size = length + 1
	}
	return size, err
}

// classifyError converts an error from the file or its journal into the error that the sink reports to its caller.
func (s *fileSink) classifyError(err error) error {
	if _, ok := errors.AsType[*textformat.DamagedError](err); ok || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	if errors.Is(err, health.ErrAbandoned) { // The node was ejected during the Write, and its records were rerouted.
		return stream.Retry(0, err)
	}
	if configErr, ok := err.(*stream.ConfigError); ok { // The disk is not at fault.
		return configErr
	}
	if diskErr, ok := errors.AsType[*diskio.DiskError](err); ok { // openAndLock has already wrapped the error.
		err = diskErr.Err
	}
	return diskio.ClassifyDiskError(s.cfg.Path, err)
}

// lastLineEnd returns the offset after the last newline in the first length bytes of f, or 0 if there is none.
func lastLineEnd(f io.ReaderAt, length int64) (int64, error) {
	buf := make([]byte, readBufferBytes)
	for end := length; end > 0; {
		from := max(0, end-readBufferBytes)
		chunk := buf[:end-from]
		if _, err := f.ReadAt(chunk, from); err != nil {
			return 0, err
		}
		if i := bytes.LastIndexByte(chunk, '\n'); i >= 0 {
			return from + int64(i) + 1, nil
		}
		end = from
	}
	return 0, nil
}

// readBufferBytes is the size of the reads with which a sink scans its files. One read usually finds the last newline,
// because a torn write rarely leaves a longer stretch without one.
const readBufferBytes = 64 << 10

// Load returns the stored dedup set of a source, so that a resumed run can drop the records that it has already
// written.
func (s *fileSink) Load(_ context.Context, source uint64) ([]byte, error) {
	if !s.started {
		return nil, nil
	}
	seen, err := s.journal.loadDedupSet(source)
	if err == nil {
		err = s.checkJournalDamage()
	}
	if err != nil {
		return nil, s.classifyError(err)
	}
	return seen, nil
}

// checkJournalDamage returns an error if a corrupt entry was found in the journal.
func (s *fileSink) checkJournalDamage() error {
	if !s.journal.damaged {
		return nil
	}
	return &stream.ConfigError{Err: fmt.Errorf("%s is damaged, so redelivered records would be written twice: "+
		"start over with --from-start, or remove that file to continue at that risk", s.journal.path)}
}

// Write appends the records to the file and seen to the journal, and returns once both are durable.
func (s *fileSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	if s.fatalErr != nil {
		return s.fatalErr
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := s.prepareForWrite(ctx); err != nil {
		return err
	}
	data := s.encodeRecords(records)
	e := newWriteEntry(seen, s.size, int64(len(data)))
	e.dataCRC = crc32.Checksum(data, castagnoli())
	err := s.writeAndSync(data, &e)
	if err == nil {
		err = checkAbandoned(ctx)
	}
	if err != nil {
		if rollbackErr := s.rollBack(err); rollbackErr != nil {
			// The output is now damaged. No other node can repair that, so MarkNonLocal makes the error stop the entire run instead
			// of only ejecting this node.
			s.fatalErr = health.MarkNonLocal(s.classifyError(fmt.Errorf("%v; the partial write could not be removed: %w", err, rollbackErr)))
			return s.fatalErr
		}
		return s.classifyError(err)
	}
	s.size = e.endOffset
	s.journal.acceptEntry(&e)
	// A sync marker after the entry lets recovery tell later corruption of that entry from a torn write. The entry is durable
	// even if the marker cannot be written.
	_ = s.journal.writeSyncMarker()
	if s.journal.needsCompaction() {
		s.compactJournal()
	}
	return nil
}

// checkAbandoned returns an error if the Write with this context was abandoned. That happens when the node is ejected
// as unhealthy, and the Write's records are rerouted to other nodes.
func checkAbandoned(ctx context.Context) error {
	if err := context.Cause(ctx); errors.Is(err, health.ErrAbandoned) {
		return err
	}
	return nil
}

// rollBack removes the text and the journal entry of a Write that will not be acked.
func (s *fileSink) rollBack(cause error) error {
	// An abandoned Write may already have synced both. Remove the text durably first, so that a power failure cannot leave
	// it without its entry.
	if errors.Is(cause, health.ErrAbandoned) {
		return errors.Join(s.f.Truncate(s.size), s.f.Sync(), s.journal.discardEntry(), s.journal.f.Sync())
	}
	return errors.Join(s.f.Truncate(s.size), s.journal.discardEntry())
}

// compactJournal rewrites the journal without its obsolete entries. If the disk has no space for the copy, the journal
// keeps growing. Any other failure is fatal.
func (s *fileSink) compactJournal() {
	err := s.journal.rewrite(s.cfg.bootID, s.size)
	if err == nil {
		return
	}
	s.cfg.Log.Warn("the sink's deduplication state is growing", "file", s.cfg.Path, "err", err)
	if _, ok := stream.RetryAfter(s.classifyError(err)); !ok {
		s.fatalErr = s.classifyError(err)
	}
}

// writeAndSync writes a journal entry, then the data that the entry describes, and syncs both files.
func (s *fileSink) writeAndSync(data []byte, e *journalEntry) error {
	if err := s.journal.writeEntry(e); err != nil {
		return err
	}
	if _, err := s.f.WriteAt(data, s.size); err != nil {
		return err
	}
	journalSynced := make(chan error, 1)
	go func() { journalSynced <- s.journal.f.Sync() }() // Two parallel syncs take the time of one. The next line waits for it.
	return errors.Join(s.f.Sync(), <-journalSynced)
}

// Next switches the sink to the file at path, and carries the dedup set over into a journal for that file. A whole-input
// role uses it to start its next spool file. The caller removes the old file and its journal.
//
// The switch takes effect atomically, when the new journal is renamed into place. After a crash, the caller must
// therefore continue in the newest file that has a journal.
func (s *fileSink) Next(path string) error {
	if s.fatalErr != nil {
		return s.fatalErr
	}
	next := &fileSink{cfg: s.cfg}
	next.cfg.Path = path
	if err := next.openAndLock(); err != nil {
		return s.classifyError(err)
	}
	oldJournalPath := s.journal.path
	s.journal.path = journalPath(path)
	if err := s.journal.rewrite(s.cfg.bootID, 0); err != nil {
		s.journal.path = oldJournalPath
		return errors.Join(s.classifyError(err), next.f.Close())
	}
	_ = s.f.Close() // The content is already durable.
	s.f = next.f
	s.cfg.Path = path
	s.size = 0
	return nil
}

// Close unlocks and closes the file. Its content is already durable.
func (s *fileSink) Close() error {
	f := s.f
	s.f, s.started = nil, false
	if f == nil {
		return nil
	}
	_ = s.journal.writeCloseMarker() // Without it, the next run recovers as after a kill.
	if err := errors.Join(s.journal.close(), f.Close()); err != nil {
		return fmt.Errorf("close the output: %w", err)
	}
	return nil
}

// joinLines returns prefix followed by the records as lines of text, which is valid until the next call.
func (s *fileSink) joinLines(prefix []byte, records []stream.Record) (text []byte, documents textformat.DocumentSpans) {
	if max(cap(s.buf), cap(s.compressed)) > maxRetainedTextBytes {
		s.buf, s.compressed = nil, nil
	}
	s.buf = append(slices.Grow(s.buf[:0], len(prefix)+textformat.MaxTextSize(records)), prefix...)
	for i := range records {
		before := len(s.buf)
		s.buf = s.AppendText(s.buf, &records[i])
		documents.Append(len(s.buf)-before, records[i].IsDocument())
	}
	return s.buf, documents
}

// encodeRecords returns the bytes to append to the file for the records: with the header if the file has no text yet,
// and compressed if the format requires it.
func (s *fileSink) encodeRecords(records []stream.Record) []byte {
	var header []byte
	// The file has no lines yet. Its size need not be 0, because even an empty text takes some bytes when compressed.
	if s.size <= s.sizeWithoutText {
		header = s.Header()
	}
	text, _ := s.joinLines(header, records)
	if !s.IsCompressed() {
		return text
	}
	s.compressed = s.AppendFrame(s.compressed[:0], text)
	return s.compressed
}

// maxRetainedTextBytes is the largest text buffer that is reused for the next Write. It is twice the usual size of a
// Write whose records are blocks of lines.
const maxRetainedTextBytes = 8 << 20
