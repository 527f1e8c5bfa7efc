package write

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"

	"weir/internal/base/platform"
	"weir/internal/connector"
	"weir/internal/health"
	"weir/stream"
)

// FileConfig says which file a sink writes, and how. Path is needed.
type FileConfig struct {
	Path   string
	Append bool         // a fresh run writes behind what is there, as `>>` does
	Keep   bool         // a fresh run renames what another run wrote there: to PATH.1, or the next number that is free
	Header string       // the first line of the file; "" = none
	Hasty  bool         // the file is of no use after a power cut, so nothing waits for the disk
	Disk   Disk         // nil = the system's
	Log    *slog.Logger // nil = discard

	// boot names this life of the machine, for the system's disk. As long as it is the same, no power was cut and what was written
	// to a file is there in order. Empty: nobody knows.
	boot string

	// FileConfigFor sets these.
	feed     connector.UpstreamTaps
	pipeline string
}

// OpenFile opens the file at cfg.Path, or makes it, and locks it until Close: a second OpenFile on this machine is
// refused. The file keeps its text until a run begins (see Begin), and with Append also then. The text of a file named
// .gz or .zst is packed.
//
// When Write returns nil, the records and what was seen survive a power cut. What was seen is in a hidden file,
// .NAME.seen. A Write that fails is undone. Its error is a stream.Retry if the disk is full, else a
// *stream.ConfigError, since no disk gets better by another try.
//
// A path that is no regular file (a pipe, a terminal, /dev/null) is written as by Writer: it is not emptied, locked,
// packed or synced, and has no Begin. To open a named pipe waits for its reader.
func OpenFile(cfg FileConfig) (stream.Sink, error) {
	if cfg.Disk == nil {
		cfg.Disk = systemDisk{cfg.Hasty}
		cfg.boot = platform.BootID()
		if info, err := os.Stat(cfg.Path); err == nil && !info.Mode().IsRegular() && !info.IsDir() {
			f, err := os.OpenFile(cfg.Path, os.O_WRONLY|syscall.O_NOCTTY, 0)
			if err != nil {
				return nil, newDiskError(cfg.Path, err)
			}
			return &writer{w: f, name: cfg.Path, closer: f, buf: FormatOf("", cfg.Header).header}, nil
		}
	}
	s := newFile(cfg)
	if err := s.open(); err != nil {
		return nil, err
	}
	beside := cfg.Path
	if _, ok := cfg.Disk.(systemDisk); ok { // For a link such as /dev/stdout, the journal is beside the target.
		if real, err := filepath.EvalSymlinks(cfg.Path); err == nil {
			beside = real
		}
	}
	s.journal = journalOf(cfg.Disk, beside)
	return s, nil
}

// DiskError says that the output cannot be written: its disk is full or read-only, or the path is wrong.
type DiskError struct {
	Path string // or the name of a Writer
	Err  error
}

// newDiskError makes a DiskError of what the system said, which names the path as well.
func newDiskError(path string, err error) *DiskError {
	if pe, ok := errors.AsType[*fs.PathError](err); ok {
		err = pe.Err
	}
	return &DiskError{Path: path, Err: err}
}

func (e *DiskError) Error() string { return fmt.Sprintf("write %s: %v", e.Path, e.Err) }
func (e *DiskError) Unwrap() error { return e.Err }

// ExitCode is EX_IOERR of sysexits.h.
func (e *DiskError) ExitCode() int { return 74 }

// file is the sink of a regular file.
type file struct {
	Format
	cfg      FileConfig
	journal  *journal
	ofSeries bool // The note of the journal is that of a series.

	f      File  // locked; nil when closed
	begun  bool  // size is known
	broken error // a Write could not be taken back
	size   int64 // bytes, all durable
	blank  int64 // bytes of a file without text
	buf    []byte
	packed []byte
}

func newFile(cfg FileConfig) *file {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	s := &file{cfg: cfg, Format: FormatOf(cfg.Path, cfg.Header)}
	if s.packing != nil && cfg.Header != "" {
		s.blank = int64(len(s.packing.pack(nil, nil)))
	}
	return s
}

// open opens and locks the file, unless it is open.
func (s *file) open() error {
	if s.f != nil {
		return nil
	}
	f, err := s.cfg.Disk.Open(s.cfg.Path)
	if err != nil {
		return newDiskError(s.cfg.Path, err)
	}
	if err := f.Lock(); err != nil {
		_ = f.Close() // nothing was written
		return err
	}
	s.f = f
	return nil
}

// Path is the file's path. The node remembers by it for which files a run has begun.
func (s *file) Path() string { return s.cfg.Path }

// Begin readies the file for a run of its pipeline. Whether a fresh run replaces the text is up to startOf. A run that goes on
// after a restart of its node writes behind what was acked, and knows what that was; it cuts off what was not acked,
// since that comes again. Begin opens the file again if it was closed, or if another file has its name. Without Begin,
// Write begins a fresh run.
func (s *file) Begin(ctx context.Context, fresh bool) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if s.f != nil && !s.f.Named() { // moved away since, as logrotate does
		if err := s.Close(); err != nil {
			return err
		}
	}
	if err := s.open(); err != nil {
		return err
	}
	size, err := s.kept(ctx, fresh)
	if err != nil {
		return s.failed(err)
	}
	if fresh {
		s.journal.live = nil
		s.journal.damaged = false
	}
	s.size, err = s.ready(size)
	if err != nil {
		return s.failed(err)
	}
	s.begun, s.broken = true, nil
	return nil
}

// keptMax is how many outputs of earlier runs are kept: more than anybody looks at.
const keptMax = 100

// keep renames the file, and makes it anew, where it has what another run wrote: that may be all there is of records
// that were acked.
func (s *file) keep() error {
	length, err := s.f.Size()
	if err != nil || length == 0 {
		return err
	}
	_, last, _, err := s.journal.replay()
	ours := last != nil || s.journal.damaged
	if err != nil || !ours {
		return err
	}
	for i := 1; i <= keptMax; i++ {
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
		s.cfg.Log.Warn("the output is of another run: it is kept under another name", "file", s.cfg.Path, "kept", name)
		_ = s.f.Close() // all of it is on the disk
		s.f = nil
		return s.open()
	}
	return &stream.ConfigError{Err: fmt.Errorf("%s is of another run, and so are %[1]s.1 to %[1]s.%d: move them away", s.cfg.Path, keptMax)}
}

// begin readies the file for a Write, if nobody has called Begin or others have changed the file. It creates a moved or removed file
// again, and continues at the current end. Otherwise new text would be lost, follow a hole, or overwrite that of others.
func (s *file) begin(ctx context.Context) error {
	if !s.begun {
		return s.Begin(ctx, true)
	}
	if s.f != nil && !s.f.Named() {
		_ = s.f.Close() // what was acked is on the disk
		s.f = nil
	}
	if err := s.open(); err != nil {
		return s.failed(err)
	}
	length, err := s.f.Size()
	if err != nil {
		return s.failed(err)
	}
	if length == s.size {
		return nil
	}
	s.changed(length, s.size)
	size, err := s.end(ctx, true)
	if err == nil {
		size, err = s.ready(size)
	}
	if err != nil {
		return s.failed(err)
	}
	s.size = size
	return nil
}

// changed notes what others did to the file, and warns of it.
func (s *file) changed(length, written int64) {
	what := "others have written to the output: it is kept"
	if length < written {
		what = "the output is shorter than what was written: what is gone does not come again"
	}
	if length == 0 {
		s.noteOwnFrom(0)
	} else {
		s.noteOwnFrom(mixed)
	}
	s.cfg.Log.Warn(what, "file", s.cfg.Path, "bytes", length, "written", written)
}

// ready truncates the file to size, syncs it, and rewrites the journal to match. It returns the new size, which is larger for an empty
// compressed file: that needs one empty frame to be valid.
func (s *file) ready(size int64) (int64, error) {
	if err := s.f.Truncate(size); err != nil {
		return 0, err
	}
	if s.packing != nil && size == 0 {
		s.packed = s.packing.pack(s.packed[:0], nil)
		if _, err := s.f.WriteAt(s.packed, 0); err != nil {
			return 0, err
		}
		size = int64(len(s.packed))
	}
	if err := s.f.Sync(); err != nil {
		return 0, err
	}
	return size, s.journal.rewrite(s.cfg.boot, size) // This syncs the directory, and so the file's name too.
}

// end returns the offset after the last whole line or frame. With theirs, it keeps an unfinished last line by adding a newline.
func (s *file) end(ctx context.Context, theirs bool) (int64, error) {
	length, err := s.f.Size()
	if err != nil {
		return 0, err
	}
	if s.packing != nil {
		size, err := s.packing.whole(ctx, s.f, length)
		if damaged, ok := errors.AsType[*DamagedError](err); ok {
			damaged.Path = s.cfg.Path
		}
		return size, err
	}
	size, err := wholeLines(s.f, length)
	if err == nil && theirs && length > size {
		_, err = s.f.WriteAt([]byte{'\n'}, length)
		size = length + 1
	}
	return size, err
}

// failed is the error of an operation on the file or its journal.
func (s *file) failed(err error) error {
	if _, ok := errors.AsType[*DamagedError](err); ok || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	if errors.Is(err, health.ErrAbandoned) {
		return stream.Retry(0, err)
	}
	if refusal, ok := err.(*stream.ConfigError); ok { // It is no fault of the disk.
		return refusal
	}
	if disk, ok := errors.AsType[*DiskError](err); ok { // of open
		err = disk.Err
	}
	return ClassifyDiskError(s.cfg.Path, err)
}

// ClassifyDiskError is the error of a Write to path: a stream.Retry where the disk is full, else a *DiskError that stops the run.
func ClassifyDiskError(path string, err error) error {
	disk := newDiskError(path, err)
	if pe, ok := errors.AsType[*fs.PathError](err); ok {
		disk.Path = pe.Path // it may be the journal's
	}
	disk.Err = health.MarkLocal(disk.Err)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		disk.Err = fmt.Errorf("%w: make room there, and the sink goes on", disk.Err)
		return stream.Retry(0, disk)
	}
	disk.Err = &stream.ConfigError{Err: disk.Err} // It is wrapped, so that the exit code stays that of the DiskError.
	return disk
}

// wholeLines returns the offset after the last newline in the first length bytes of f.
func wholeLines(f io.ReaderAt, length int64) (int64, error) {
	buf := make([]byte, tailBytes)
	for end := length; end > 0; {
		from := max(0, end-tailBytes)
		part := buf[:end-from]
		if _, err := f.ReadAt(part, from); err != nil {
			return 0, err
		}
		if i := bytes.LastIndexByte(part, '\n'); i >= 0 {
			return from + int64(i) + 1, nil
		}
		end = from
	}
	return 0, nil
}

// tailBytes is how much of a file is read at once to find its last line end: a write(2) of ours
// that was cut short has seldom more without one.
const tailBytes = 64 << 10

// Load returns what the sink had seen of a source before this run resumed.
func (s *file) Load(_ context.Context, source uint64) ([]byte, error) {
	if !s.begun {
		return nil, nil
	}
	seen, err := s.journal.seen(source)
	if err = cmp.Or(err, s.damaged()); err != nil {
		return nil, s.failed(err)
	}
	return seen, nil
}

// damaged returns an error if a part of the journal was found to be damaged.
func (s *file) damaged() error {
	if !s.journal.damaged {
		return nil
	}
	return &stream.ConfigError{Err: fmt.Errorf("%s is damaged, so records that come again would be written twice: "+
		"start over with --from-start, or remove that file to continue at that risk", s.journal.path)}
}

// Write writes the records behind what is durable, and what was seen, and waits for the disk.
func (s *file) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if s.broken != nil {
		return s.broken
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := s.begin(ctx); err != nil {
		return err
	}
	p := s.text(rs)
	e := entryOf(seen, s.size, int64(len(p)))
	e.sum = crc32.Checksum(p, castagnoli())
	if err := cmp.Or(s.write(p, &e), abandoned(ctx)); err != nil {
		if undo := s.takeBack(err); undo != nil {
			s.broken = health.MarkNonLocal(s.failed(fmt.Errorf("%v; what was written of it stays: %w", err, undo)))
			return s.broken
		}
		return s.failed(err)
	}
	s.size = e.end
	s.journal.keep(&e)
	_ = s.journal.synced() // The entry is durable even if this mark is not written.
	if s.journal.large() {
		s.rewrite()
	}
	return nil
}

// abandoned returns an error if the records of a Write have gone to other nodes.
func abandoned(ctx context.Context) error {
	if err := context.Cause(ctx); errors.Is(err, health.ErrAbandoned) {
		return err
	}
	return nil
}

// takeBack removes the text and the journal entry of a Write that is not acked.
func (s *file) takeBack(cause error) error {
	if errors.Is(cause, health.ErrAbandoned) { // Both are durable, and the text must not outlast its entry in a power cut.
		return errors.Join(s.f.Truncate(s.size), s.f.Sync(), s.journal.drop(), s.journal.f.Sync())
	}
	return errors.Join(s.f.Truncate(s.size), s.journal.drop())
}

// rewrite compacts the journal. If the disk has no room for the copy, the journal keeps growing.
func (s *file) rewrite() {
	err := s.journal.rewrite(s.cfg.boot, s.size)
	if err == nil {
		return
	}
	s.cfg.Log.Warn("what the sink has seen grows", "file", s.cfg.Path, "err", err)
	if _, ok := stream.RetryAfter(s.failed(err)); !ok {
		s.broken = s.failed(err)
	}
}

// write writes a journal entry, then the text that it describes, and syncs both.
func (s *file) write(p []byte, e *entry) error {
	if err := s.journal.put(e); err != nil {
		return err
	}
	if _, err := s.f.WriteAt(p, s.size); err != nil {
		return err
	}
	synced := make(chan error, 1)
	go func() { synced <- s.journal.f.Sync() }() // Two syncs in parallel take the time of one. The next line waits.
	return errors.Join(s.f.Sync(), <-synced)
}

// Next switches to another file, and keeps what the sink has seen. After a crash, the sink continues in the file whose
// journal is the newest: until the new one has its name, that is the old one. The caller removes the old file and its journal.
func (s *file) Next(path string) error {
	if s.broken != nil {
		return s.broken
	}
	next := &file{cfg: s.cfg}
	next.cfg.Path = path
	if err := next.open(); err != nil {
		return s.failed(err)
	}
	old := s.journal.path
	s.journal.path = journalPath(path)
	if err := s.journal.rewrite(s.cfg.boot, 0); err != nil {
		s.journal.path = old
		return errors.Join(s.failed(err), next.f.Close())
	}
	_ = s.f.Close() // all of it is on the disk
	s.f = next.f
	s.cfg.Path = path
	s.size = 0
	return nil
}

// Close releases the file. All of it is on the disk already.
func (s *file) Close() error {
	f := s.f
	s.f, s.begun = nil, false
	if f == nil {
		return nil
	}
	if err := errors.Join(s.journal.close(), f.Close()); err != nil {
		return fmt.Errorf("close the output: %w", err)
	}
	return nil
}
