package upsertcheck

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/zeebo/xxh3"

	"weir/internal/base/atomicfile"
	"weir/internal/base/fieldpath"
	"weir/internal/base/glob"
	"weir/stream"
)

const (
	// maxRows is the size of the largest table that is checked. The hashes of that many keys take about 100 MB.
	maxRows = 4 << 20
	// maxKeyBytes is how much of a row's key is used to distinguish it from others. That covers any key that Postgres can
	// index.
	maxKeyBytes = 4 << 10
	// staleRowMarker marks a stale row in a RowLog, where it replaces the ID of the source that produced the row.
	staleRowMarker = 0
)

// ErrTooManyRows means that a table is too large to be checked.
var ErrTooManyRows = fmt.Errorf("it has more than %d rows", maxRows)

// RowLog records which rows a sink with the option "upsert" has written to a table of totals (the results of an
// aggregate). Such a sink inserts or updates rows but never deletes any, so a row that a later result lacks stays in
// the table with an outdated value. The log finds such stale rows.
//
// The log has two files. The sink appends to the "new" file, and FinishRun merges that into the "rows" file, which
// covers all finished runs. Each line holds a row's key and the ID of its source. An aggregate emits its output in one
// or more partitions, as a tap does. Each of them is a source, and produces a result of its own.
type RowLog struct {
	Dir   string
	Role  string
	Table string // identifies the table and its key columns, so that rows written to another table are ignored
}

func (r RowLog) path(suffix string) string {
	return filepath.Join(r.Dir, fmt.Sprintf("%s.%016x.%s", r.Role, xxh3.HashString(r.Table), suffix))
}

// appendRow appends the log line for a row. The newline comes first, so that a torn line cannot corrupt the next
// one. The final semicolon shows that a line is complete.
func appendRow(text []byte, source uint64, key []byte) []byte {
	return fmt.Appendf(text, "\n%x %s;", source, key)
}

// parseRows calls fn for each complete line, and skips torn ones.
func parseRows(from io.Reader, fn func(source uint64, key []byte) error) error {
	lines := bufio.NewScanner(from)
	for lines.Scan() {
		line, complete := bytes.CutSuffix(lines.Bytes(), []byte{';'})
		digits, key, _ := bytes.Cut(line, []byte{' '})
		if source, err := strconv.ParseUint(string(digits), 16, 64); err == nil && complete {
			if err := fn(source, key); err != nil {
				return err
			}
		}
	}
	return lines.Err()
}

// readFile calls fn for each row in the log file with the given suffix. A missing file counts as empty.
func (r RowLog) readFile(suffix string, fn func(source uint64, key []byte) error) error {
	f, err := os.Open(r.path(suffix))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close() // The file is only read, so the error does not matter.
	return parseRows(f, fn)
}

// keySet is a set of row keys, stored as hashes.
type keySet map[uint64]struct{}

func (s keySet) has(key []byte) bool {
	_, has := s[xxh3.Hash(key)]
	return has
}

func (s keySet) add(_ uint64, key []byte) error {
	if s[xxh3.Hash(key)] = struct{}{}; len(s) > maxRows {
		return ErrTooManyRows
	}
	return nil
}

// FinishRun is called after a complete run. It merges the run's rows into the log, and returns the keys of the
// stale rows. Later calls return those keys again, until a result includes them.
//
// An earlier row is stale if its source has produced a new result that covers all input, and that result lacks the row.
// fullInputSources has an entry for each source whose results cover all input. The entry is true if the source is known
// to have produced a result in this run, even an empty one. If the entry is false, FinishRun assumes a new result only
// if the source has written at least one row in this run.
func (r RowLog) FinishRun(fullInputSources map[uint64]bool) (staleKeys []string, _ error) {
	if err := os.MkdirAll(r.Dir, 0o700); err != nil {
		return nil, wrapDiskError(err)
	}
	written, hasNewResult := make(keySet), make(map[uint64]bool)
	err := atomicfile.WriteFunc(r.path("rows"), func(file io.Writer) error {
		w := bufio.NewWriter(file)
		writeRow := func(source uint64, key []byte) error {
			if written.has(key) {
				return nil
			}
			_, _ = w.Write(appendRow(w.AvailableBuffer(), source, key)) // Flush reports the error.
			return written.add(source, key)
		}
		err := r.readFile("new", func(source uint64, key []byte) error {
			_, hasNewResult[source] = fullInputSources[source]
			return writeRow(source, key)
		})
		if err != nil {
			return err
		}
		err = r.readFile("rows", func(source uint64, key []byte) error {
			if !written.has(key) && (source == staleRowMarker || hasNewResult[source] || fullInputSources[source]) {
				source = staleRowMarker
				staleKeys = append(staleKeys, string(key))
			}
			return writeRow(source, key)
		})
		return errors.Join(err, w.Flush())
	})
	if err != nil && !errors.Is(err, ErrTooManyRows) {
		return nil, wrapDiskError(err)
	}
	if removeErr := os.Remove(r.path("new")); removeErr != nil && !errors.Is(removeErr, fs.ErrNotExist) {
		return nil, wrapDiskError(removeErr)
	}
	return staleKeys, err
}

// NonStaleKeys returns the sorted keys of all logged rows that FinishRun has not reported as stale. It is called
// before --from-start deletes the log.
func (r RowLog) NonStaleKeys() (keys []string) {
	add := func(source uint64, key []byte) error {
		if source != staleRowMarker && len(keys) < maxRows {
			keys = append(keys, string(key))
		}
		return nil
	}
	_ = errors.Join(r.readFile("rows", add), r.readFile("new", add)) // Damaged files must not prevent a run from starting over.
	slices.Sort(keys)
	return slices.Compact(keys)
}

// UnwrittenKeys returns those of the given keys that no finished run has written. It returns nil if the log cannot be
// read.
func (r RowLog) UnwrittenKeys(keys []string) []string {
	written := make(keySet)
	if len(keys) == 0 || r.readFile("rows", written.add) != nil {
		return nil
	}
	return slices.DeleteFunc(keys, func(key string) bool { return written.has([]byte(key)) })
}

// A KeyFunc appends to dst the key of the table row that a line of a record becomes.
type KeyFunc = func(dst, line []byte, header map[string]string) []byte

// WrapSink returns a sink that logs the key of each row and then writes to sink.
//
// repeatingTaps names the upstream taps that cannot resume, such as stdin, and so must be given their entire input in
// every run. If one of them lacks lines that it delivered in an earlier run, the new totals are incomplete, and the
// sink fails instead of overwriting a row of an earlier run.
func (r RowLog) WrapSink(sink stream.Sink, keyOf KeyFunc, repeatingTaps []string) stream.Sink {
	return &rowLoggingSink{Sink: sink, rows: r, keyOf: keyOf, repeatingTaps: repeatingTaps}
}

type rowLoggingSink struct {
	stream.Sink
	rows          RowLog
	keyOf         KeyFunc
	repeatingTaps []string

	file          *os.File // nil before the first Write
	partialTap    string   // the tap that has delivered only partial input, or ""
	protectedKeys keySet   // with partialTap: the rows of earlier runs, which must not be overwritten
	lineBuf       []byte
	keyBuf        []byte
}

// Unwrap returns the table's sink. The log of rows does not depend on their order, so records may overtake each other.
func (s *rowLoggingSink) Unwrap() stream.Sink { return s.Sink }

// open opens the "new" file, and checks whether this run lacks lines that an earlier one had. For that check, each tap
// in repeatingTaps stores a sample of its lines in every run, and FindPartialInput compares the samples. They are
// complete by now: open is called by the first Write, and an aggregate emits its result only after its input has ended.
func (s *rowLoggingSink) open() (err error) {
	var isPartial bool
	if s.partialTap, isPartial = FindPartialInput(s.rows.Dir, s.repeatingTaps); isPartial {
		s.protectedKeys = make(keySet)
		if err := s.rows.readFile("rows", s.protectedKeys.add); err != nil && !errors.Is(err, ErrTooManyRows) {
			return err
		}
	}
	if err := os.MkdirAll(s.rows.Dir, 0o700); err != nil {
		return err
	}
	s.file, err = os.OpenFile(s.rows.path("new"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	return err
}

// Write durably logs the rows before it writes them to the table.
func (s *rowLoggingSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	if s.file == nil {
		if err := s.open(); err != nil {
			return &stream.ConfigError{Err: wrapDiskError(err)}
		}
	}
	s.lineBuf = s.lineBuf[:0]
	for i := range records {
		rows := bytes.SplitSeq(records[i].Body, []byte{'\n'})
		if records[i].IsDocument() {
			rows = slices.Values([][]byte{records[i].Body})
		}
		for line := range rows {
			if fieldpath.IsBlank(line) {
				continue
			}
			s.keyBuf = s.keyOf(s.keyBuf[:0], line, records[i].Header)
			key := sanitizeKey(s.keyBuf)
			if s.protectedKeys.has(key) {
				return &stream.ConfigError{Err: fmt.Errorf("role %s has not emitted all earlier lines again, so upsert would replace the total of %s "+
					"with a partial one: give all input to a run with --from-start", s.partialTap, key)}
			}
			s.lineBuf = appendRow(s.lineBuf, records[i].ID.Source, key)
		}
	}
	if _, err := s.file.Write(s.lineBuf); err != nil {
		return stream.Retry(0, wrapDiskError(err)) // 0 leaves the retry delay to the caller.
	}
	if err := s.file.Sync(); err != nil {
		return stream.Retry(0, wrapDiskError(err))
	}
	return s.Sink.Write(ctx, records, seen)
}

// sanitizeKey truncates a key to maxKeyBytes and replaces its control characters in place, so that it fits on one line.
func sanitizeKey(key []byte) []byte {
	key = key[:min(len(key), maxKeyBytes)]
	for i, c := range key {
		if c < ' ' {
			key[i] = '?'
		}
	}
	return key
}

// Missing implements fieldpath.MissingCounter. It forwards the wrapped sink's counts of lines that lacked a field.
func (s *rowLoggingSink) Missing() []fieldpath.Count {
	if counter, ok := s.Sink.(fieldpath.MissingCounter); ok {
		return counter.Missing()
	}
	return nil
}

func (s *rowLoggingSink) Close() error {
	if s.file != nil {
		_ = s.file.Close() // Every write has been synced.
		s.file = nil
	}
	return s.Sink.Close()
}

// requestSuffix ends the name of the empty file that makes a sink log its rows although they are no totals.
const requestSuffix = ".requested"

// RequestRows makes exactly the given sinks log all their rows in the next run.
func RequestRows(dir string, sinks []string) (err error) {
	for _, path := range glob.FindIn(dir, "*"+requestSuffix) {
		err = errors.Join(err, os.Remove(path))
	}
	for _, sink := range sinks {
		err = errors.Join(err, os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, sink+requestSuffix), nil, 0o600))
	}
	if err != nil {
		return wrapDiskError(err)
	}
	return nil
}

// AreRowsRequested reports whether RequestRows has named a sink.
func AreRowsRequested(dir, sink string) bool {
	_, err := os.Lstat(filepath.Join(dir, sink+requestSuffix))
	return err == nil
}
