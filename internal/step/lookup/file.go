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
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/base/platform"
	"weir/internal/base/wait"
	"weir/internal/connector/file/read"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
	"weir/internal/expr/jq"
	"weir/stream"
)

const (
	// minUnmodifiedTime is how long any file must be unmodified before it is read.
	minUnmodifiedTime = 200 * time.Millisecond
	// minUnmodifiedTimeInPlace replaces minUnmodifiedTime for a file that is known to be written in place, rather than
	// renamed to its path when complete. Its writer may close and reopen it between two rows, so a short pause does not show
	// that it is complete. A tap that watches files waits for the same time.
	minUnmodifiedTimeInPlace = 2 * time.Second
	// writerWaitTimeout is how long a refresh waits for a writer to finish before it logs a warning.
	writerWaitTimeout = 30 * time.Second
	// loadTimeout stops a load whose key filter does not terminate.
	loadTimeout = 10 * time.Minute
)

// errBeingWritten reports that a file may be incomplete.
var errBeingWritten = errors.New("is being written, and is read when it is closed and stays the same")

// fileTable supplies a lookup step with the rows of a file, in any format that the file tap supports. A lookup step joins
// each line with the row of a table that has the same key.
//
// The entire file is loaded into memory. A refresh loads a new snapshot and swaps it in atomically. A file that is
// still being written is never used, so lines are not matched against half a table.
type fileTable struct {
	spec           *Spec
	keyFilter      *jq.Program // computes the key of a row
	path           string
	maxRecordBytes int
	log            *slog.Logger

	initialInfo os.FileInfo                  // the file as it was at start-up
	loaded      atomic.Pointer[fileSnapshot] // nil until the first load succeeds, if the file was being written at start-up
	firstLoadMu sync.Mutex                   // held by Find, so that only one goroutine loads the first snapshot
}

// fileSnapshot is the content of the file at one point in time.
type fileSnapshot struct {
	info os.FileInfo
	rows Rows
}

// open loads the file. If the file is being written, it leaves the loading to Find.
func (f *fileTable) open() error {
	f.initialInfo, _ = os.Stat(f.path) // load reports the error.
	err := f.load(context.Background(), nil)
	if errors.Is(err, errBeingWritten) {
		return nil
	}
	return err
}

// Find returns all rows, whichever keys are requested, because the entire table is in memory. If the file was still
// being written at start-up, Find loads it first.
func (f *fileTable) Find(ctx context.Context, _ []string) (Rows, error) {
	f.firstLoadMu.Lock()
	defer f.firstLoadMu.Unlock()
	if f.loaded.Load() == nil {
		err := f.load(ctx, f.initialInfo)
		if errors.Is(err, errBeingWritten) {
			err = stream.Retry(minUnmodifiedTime, err)
		}
		if err != nil {
			return Rows{}, err
		}
	}
	return f.loaded.Load().rows, nil
}

// Run reloads the file periodically if it has changed. Until a reload succeeds, the previous rows stay in use.
func (f *fileTable) Run(ctx context.Context) error {
	if f.spec.Refresh == 0 {
		<-ctx.Done()
		return nil
	}
	var lastWarning string
	for wait.Sleep(ctx, f.spec.Refresh) == nil {
		err := f.refresh(ctx)
		for startedAt := time.Now(); errors.Is(err, errBeingWritten) && time.Since(startedAt) < writerWaitTimeout; {
			err = f.refresh(ctx)
		}
		switch {
		case err == nil || ctx.Err() != nil:
			lastWarning = ""
		case err.Error() != lastWarning:
			lastWarning = err.Error()
			f.log.Warn("the file of a lookup cannot be reloaded, so its earlier rows remain in use", "err", err)
		}
	}
	return nil
}

// refresh reloads the file if it has changed, which takes at least minUnmodifiedTime.
func (f *fileTable) refresh(ctx context.Context) error {
	last := f.loaded.Load()
	if last == nil || f.isUnchanged(last.info) {
		return nil
	}
	info, err := os.Stat(f.path)
	if err != nil {
		return err
	}
	// The modification time cannot be trusted to tell how long the file has been unmodified, because it may come from the
	// clock of another machine. So wait, and check that the file has not changed in the meantime.
	if err := wait.Sleep(ctx, minUnmodifiedTime); err != nil {
		return err
	}
	if !f.isUnchanged(info) {
		return f.beingWrittenError()
	}
	return f.load(ctx, last.info)
}

func (f *fileTable) beingWrittenError() error { return fmt.Errorf("%s %w", f.path, errBeingWritten) }

func (f *fileTable) isUnchanged(previous os.FileInfo) bool {
	current, err := os.Stat(f.path)
	return err == nil && os.SameFile(previous, current) && previous.Size() == current.Size() && previous.ModTime().Equal(current.ModTime())
}

// load replaces the snapshot with the file's current content, or returns errBeingWritten.
//
// previous describes the file that last had this path, and may be nil. If the path still refers to the same file, that
// file is written in place, and must have been unmodified for minUnmodifiedTimeInPlace. A different file has presumably
// been renamed to the path when it was complete, so minUnmodifiedTime is enough.
func (f *fileTable) load(ctx context.Context, previous os.FileInfo) error {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	info, err := os.Stat(f.path)
	if err != nil {
		_, readErr := f.readRows(ctx) // Prefer the file tap's message for a missing file.
		return cmp.Or(readErr, err)
	}
	if !info.Mode().IsRegular() {
		return &stream.ConfigError{Err: fmt.Errorf("%s is not a regular file", f.path)}
	}
	age := time.Since(info.ModTime()).Abs()
	if age < minUnmodifiedTimeInPlace && os.SameFile(info, previous) {
		return f.beingWrittenError()
	}
	if err := wait.Sleep(ctx, minUnmodifiedTime-age); err != nil {
		return err
	}
	if platform.IsOpenForWriting(f.path) || !f.isUnchanged(info) {
		return f.beingWrittenError()
	}
	rows, err := f.readRows(ctx)
	if !f.isUnchanged(info) { // In this case err may be due to a partly written row.
		return f.beingWrittenError()
	}
	if err != nil {
		return err
	}
	f.loaded.Store(&fileSnapshot{info, rows})
	return nil
}

// readRows reads the file with the file tap, and indexes its rows by key.
func (f *fileTable) readRows(ctx context.Context) (Rows, error) {
	// Read blocks of JSON lines, to which the tap also converts CSV.
	cfg := text.Config{Block: true, CSV: f.spec.CSV, Dialect: f.spec.Dialect, JSON: !f.spec.CSV, RecordMax: f.maxRecordBytes, Log: f.log}
	cfg = text.WithJSONFileRows(cfg, true)
	cfg = text.WithRangeIndex(cfg, text.ReadRangeIndex)
	if f.spec.upserted != nil {
		// The header may spell a field of the key differently. If it lacks that field, no row has the key.
		isOfKey := func(field text.UpsertedField) bool { return field.Path == f.spec.Column() }
		cfg = text.WithUpsertedFields(cfg, slices.DeleteFunc(slices.Clone(*f.spec.upserted), isOfKey))
	}
	tap, err := read.NewFileTap(f.path, cfg)
	if err != nil {
		return Rows{}, err
	}
	reader, err := tap.Open(ctx, f.path, nil)
	if err != nil {
		return Rows{}, err
	}
	defer reader.Close() // The file is only read, so the error does not matter.
	builder, count := newIndexBuilder(f.spec, f.keyFilter), 0
	var firstRow []byte
	for {
		block, _, err := reader.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil && !errors.Is(err, stream.ErrGone) { // ErrGone is not a failure: the tap has skipped a blank record.
			return Rows{}, err
		}
		for row := range bytes.Lines(block.Body) {
			row = jsonl.Trim(fieldpath.TrimLine(row))
			if len(row) == 0 {
				continue
			}
			count++
			if count == 1 {
				firstRow = bytes.Clone(row)
			}
			if err := builder.add(ctx, row); err != nil {
				return Rows{}, fmt.Errorf("row %d of %s: %w%s", count, f.path, err, formatHint(firstRow))
			}
		}
	}
	if count == 0 {
		f.log.Warn("the file of a lookup has no rows, so no line matches", "file", f.path)
	}
	if count > 0 && len(builder.rows.byKey) == 0 {
		return Rows{}, newTableError("no row of %s has the key %s: the first is %.120s", f.path, f.spec.Key, firstRow)
	}
	if !f.spec.marksTypes {
		return builder.rows, nil
	}
	rowType, err := inputfile.RowTypeOf(cfg, f.path)
	builder.rows.Type = rowType.Respelled(builder.keyFields)
	return builder.rows, err
}

// formatHint suggests a fix if the first row of a file is not a JSON object.
func formatHint(firstRow []byte) string {
	switch firstRow[0] {
	case '{':
		return ""
	case '[':
		return " (a lookup needs one object on each line, as jq -c '.[]' writes)"
	}
	return " (if the file is CSV, add csv: true)"
}
