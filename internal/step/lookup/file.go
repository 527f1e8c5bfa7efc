package lookup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/base/platform"
	"weir/internal/base/wait"
	"weir/internal/connector/file/read"
	"weir/internal/connector/text"
	"weir/internal/step/jq"
	"weir/stream"
)

const (
	// settleTime is how long any file must have stayed the same before it is read.
	settleTime = 200 * time.Millisecond
	// quietTime is that time for a file that is known to be written in place, since its writer may close it between two rows. A tap
	// with watch waits as long.
	quietTime = 2 * time.Second
	// staleAfter is how long a refresh waits for a writer before it warns.
	staleAfter = 30 * time.Second
	// loadTimeMax ends a key whose filter never does.
	loadTimeMax = 10 * time.Minute
)

// errBeingWritten says that a file may be incomplete.
var errBeingWritten = errors.New("is being written, and is read when it is closed and stays the same")

// file is a Table in any format that the file tap reads.
type file struct {
	spec      *Spec
	key       *jq.Program
	path      string
	recordMax int
	log       *slog.Logger

	first   os.FileInfo             // the file at the start
	loaded  atomic.Pointer[version] // nil: the file has been written since the start
	loading sync.Mutex              // Find holds it for the first version, so that only one worker reads the file.
}

// version is the content of a file at one time.
type version struct {
	info os.FileInfo
	rows Rows
}

// open loads the file, unless it is being written.
func (f *file) open() error {
	f.first, _ = os.Stat(f.path) // load reports the error.
	err := f.load(context.Background(), nil)
	if errors.Is(err, errBeingWritten) {
		return nil
	}
	return err
}

func (f *file) Find(ctx context.Context, _ []string) (Rows, error) {
	f.loading.Lock()
	defer f.loading.Unlock()
	if f.loaded.Load() == nil {
		err := f.load(ctx, f.first)
		if errors.Is(err, errBeingWritten) {
			err = stream.Retry(settleTime, err)
		}
		if err != nil {
			return Rows{}, err
		}
	}
	return f.loaded.Load().rows, nil
}

// Run reads the file again when it has changed. Until that succeeds, the earlier rows stay.
func (f *file) Run(ctx context.Context) error {
	if f.spec.Refresh == 0 {
		<-ctx.Done()
		return nil
	}
	var warned string
	for wait.Sleep(ctx, f.spec.Refresh) == nil {
		err := f.refresh(ctx)
		for began := time.Now(); errors.Is(err, errBeingWritten) && time.Since(began) < staleAfter; {
			err = f.refresh(ctx)
		}
		switch {
		case err == nil || ctx.Err() != nil:
			warned = ""
		case err.Error() != warned:
			warned = err.Error()
			f.log.Warn("the file of a lookup cannot be read again, so its earlier rows stay", "err", err)
		}
	}
	return nil
}

// refresh loads the file if it has changed. That takes at least settleTime.
func (f *file) refresh(ctx context.Context) error {
	last := f.loaded.Load()
	if last == nil || f.unchanged(last.info) {
		return nil
	}
	info, err := os.Stat(f.path)
	if err != nil {
		return err
	}
	// The time of a file on another machine may be wrong, so it is also watched.
	if err := wait.Sleep(ctx, settleTime); err != nil {
		return err
	}
	if !f.unchanged(info) {
		return f.beingWritten()
	}
	return f.load(ctx, last.info)
}

func (f *file) beingWritten() error { return fmt.Errorf("%s %w", f.path, errBeingWritten) }

func (f *file) unchanged(was os.FileInfo) bool {
	now, err := os.Stat(f.path)
	return err == nil && os.SameFile(was, now) && was.Size() == now.Size() && was.ModTime().Equal(now.ModTime())
}

// load replaces the rows by those that the file has now, unless it is being written. earlier is the file that had this name before,
// or nil. If it still has the name, it is written in place, whereas a file that was renamed to it is complete.
func (f *file) load(ctx context.Context, earlier os.FileInfo) error {
	ctx, cancel := context.WithTimeout(ctx, loadTimeMax)
	defer cancel()
	info, err := os.Stat(f.path)
	if err != nil {
		_, why := f.read(ctx) // The tap words the error of a missing file.
		return cmp.Or(why, err)
	}
	if !info.Mode().IsRegular() {
		return &stream.ConfigError{Err: fmt.Errorf("%s is not a regular file", f.path)}
	}
	age := time.Since(info.ModTime()).Abs()
	if age < quietTime && os.SameFile(info, earlier) {
		return f.beingWritten()
	}
	if err := wait.Sleep(ctx, settleTime-age); err != nil {
		return err
	}
	if platform.IsOpenForWriting(f.path) || !f.unchanged(info) {
		return f.beingWritten()
	}
	rows, err := f.read(ctx)
	if !f.unchanged(info) { // Then an error may be that of half a row.
		return f.beingWritten()
	}
	if err != nil {
		return err
	}
	f.loaded.Store(&version{info, rows})
	return nil
}

func (f *file) read(ctx context.Context) (Rows, error) {
	cfg := text.Config{Block: true, CSV: f.spec.CSV, Dialect: f.spec.Dialect, JSON: !f.spec.CSV, RecordMax: f.recordMax, Log: f.log}
	tap, err := read.NewFileTap(f.path, cfg)
	if err != nil {
		return Rows{}, err
	}
	reader, err := tap.Open(ctx, f.path, nil)
	if err != nil {
		return Rows{}, err
	}
	defer reader.Close() // It is only read.
	x, count := newIndex(f.spec, f.key), 0
	var first []byte
	for {
		block, _, err := reader.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil && !errors.Is(err, stream.ErrGone) {
			return Rows{}, err
		}
		for row := range bytes.Lines(block.Body) {
			row = jsonl.Trim(fieldpath.TrimLine(row))
			if len(row) == 0 {
				continue
			}
			count++
			if count == 1 {
				first = bytes.Clone(row)
			}
			if err := x.add(ctx, row); err != nil {
				return Rows{}, fmt.Errorf("row %d of %s: %w%s", count, f.path, err, formatHint(first))
			}
		}
	}
	if count == 0 {
		f.log.Warn("the file of a lookup has no rows, so no line matches", "file", f.path)
	}
	if count > 0 && len(x.rows.byKey) == 0 {
		return Rows{}, badTable("no row of %s has the key %s: the first is %.120s", f.path, f.spec.Key, first)
	}
	return x.rows, nil
}

// formatHint gives the remedy for a file whose first row is no JSON object.
func formatHint(first []byte) string {
	switch first[0] {
	case '{':
		return ""
	case '[':
		return " (a lookup needs one object on each line, as jq -c '.[]' writes)"
	}
	return " (if the file is CSV, add csv: true)"
}
