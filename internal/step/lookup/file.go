package lookup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"weir/internal/base/field"
	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/connector/file/read"
	"weir/internal/connector/text"
	"weir/internal/step/jq"
	"weir/stream"
)

const (
	// settleTime is how long a changed file must stay the same before it is read, since its writer may not have finished.
	settleTime = 200 * time.Millisecond
	// loadTimeMax ends a key whose filter never does.
	loadTimeMax = 10 * time.Minute
)

// file is a Table in any format that the file tap reads.
type file struct {
	spec      *Spec
	key       *jq.Program
	path      string
	recordMax int
	log       *slog.Logger

	loaded atomic.Pointer[version]
}

// version is the content of a file at one time.
type version struct {
	info os.FileInfo
	rows Rows
}

func (f *file) Find(context.Context, []string) (Rows, error) { return f.loaded.Load().rows, nil }

// Run reads the file again when it has changed. If that fails, the earlier rows stay.
func (f *file) Run(ctx context.Context) error {
	if f.spec.Refresh == 0 {
		<-ctx.Done()
		return nil
	}
	var warned string
	for wait.Sleep(ctx, f.spec.Refresh) == nil {
		switch err := f.refresh(ctx); {
		case err == nil || ctx.Err() != nil:
			warned = ""
		case err.Error() != warned:
			warned = err.Error()
			f.log.Warn("the file of a lookup cannot be read again, so its earlier rows stay", "err", err)
		}
	}
	return nil
}

func (f *file) refresh(ctx context.Context) error {
	info, err := os.Stat(f.path)
	if err != nil || f.unchanged(f.loaded.Load().info) {
		return err
	}
	if err := wait.Sleep(ctx, settleTime); err != nil || !f.unchanged(info) {
		return err
	}
	return f.load(ctx)
}

func (f *file) unchanged(was os.FileInfo) bool {
	now, err := os.Stat(f.path)
	return err == nil && os.SameFile(was, now) && was.Size() == now.Size() && was.ModTime().Equal(now.ModTime())
}

// load replaces the rows by those that the file has now.
func (f *file) load(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, loadTimeMax)
	defer cancel()
	info, err := os.Stat(f.path)
	if err == nil && !info.Mode().IsRegular() {
		return &stream.ConfigError{Err: fmt.Errorf("%s is not a regular file", f.path)}
	}
	rows, err := f.read(ctx) // The tap words the error of a missing file.
	if err != nil {
		return err
	}
	if !f.unchanged(info) {
		return stream.Retry(0, fmt.Errorf("%s changed while it was read: write another file, and rename it", f.path))
	}
	f.loaded.Store(&version{info, rows})
	return nil
}

func (f *file) read(ctx context.Context) (Rows, error) {
	cfg := text.Config{Block: true, CSV: f.spec.CSV, Dialect: f.spec.Dialect, JSON: !f.spec.CSV, RecordMax: f.recordMax, Log: f.log}
	tap, err := read.File(f.path, cfg)
	if err != nil {
		return nil, err
	}
	reader, err := tap.Open(ctx, f.path, nil)
	if err != nil {
		return nil, err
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
			return nil, err
		}
		for row := range bytes.Lines(block.Body) {
			row = jsonl.Trim(field.Trim(row))
			if len(row) == 0 {
				continue
			}
			count++
			if count == 1 {
				first = bytes.Clone(row)
			}
			if err := x.add(ctx, row); err != nil {
				return nil, fmt.Errorf("row %d of %s: %w%s", count, f.path, err, formatHint(first))
			}
		}
	}
	if count == 0 {
		f.log.Warn("the file of a lookup has no rows, so no line matches", "file", f.path)
	}
	if count > 0 && len(x.rows) == 0 {
		return nil, badTable("no row of %s has the key %s: the first is %.120s", f.path, f.spec.Key, first)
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
