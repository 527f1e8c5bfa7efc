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
	"weir/stream"
)

const (
	// rowsMax is how many rows of a table are checked. Their hashes take some 100 MB.
	rowsMax = 4 << 20
	// keyBytesMax is how much of a key tells it from others, in bytes. Postgres indexes less.
	keyBytesMax = 4 << 10
	// stale stands for the source of a row that was found to be stale.
	stale = 0
)

// ErrTooManyRows says that a table is not checked.
var ErrTooManyRows = fmt.Errorf("it has more than %d rows", rowsMax)

// RowLog is what a sink with upsert has written of totals. It has two files: one of the runs that were settled, and one of those since.
// Each line of these has the source of a row, which is a partition of a total, and its key.
type RowLog struct {
	Dir   string
	Role  string
	Table string // It names the table and its key, since the rows of another one do not count.
}

func (r RowLog) path(which string) string {
	return filepath.Join(r.Dir, fmt.Sprintf("%s.%016x.%s", r.Role, xxh3.HashString(r.Table), which))
}

// appendRow begins with the newline, so that a torn line cannot spoil the next one. The line's last byte shows that it is whole.
func appendRow(text []byte, source uint64, key []byte) []byte {
	return fmt.Appendf(text, "\n%x %s;", source, key)
}

// parseRows calls each with all whole lines.
func parseRows(from io.Reader, each func(source uint64, key []byte) error) error {
	lines := bufio.NewScanner(from)
	for lines.Scan() {
		line, whole := bytes.CutSuffix(lines.Bytes(), []byte{';'})
		digits, key, _ := bytes.Cut(line, []byte{' '})
		if source, err := strconv.ParseUint(string(digits), 16, 64); err == nil && whole {
			if err := each(source, key); err != nil {
				return err
			}
		}
	}
	return lines.Err()
}

func (r RowLog) read(which string, each func(source uint64, key []byte) error) error {
	f, err := os.Open(r.path(which))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close() // It is only read.
	return parseRows(f, each)
}

// keySet has the hashes of keys.
type keySet map[uint64]struct{}

func (s keySet) has(key []byte) bool {
	_, has := s[xxh3.Hash(key)]
	return has
}

func (s keySet) add(_ uint64, key []byte) error {
	if s[xxh3.Hash(key)] = struct{}{}; len(s) > rowsMax {
		return ErrTooManyRows
	}
	return nil
}

// FinishRun is called after a complete run. It returns the keys of the stale rows, and does so again until a result has them.
// whole has the sources whose results are of all input; true says that the run has surely made one, though perhaps without a row.
func (r RowLog) FinishRun(whole map[uint64]bool) (staleKeys []string, _ error) {
	if err := os.MkdirAll(r.Dir, 0o700); err != nil {
		return nil, diskFailed(err)
	}
	written, renewed := make(keySet), make(map[uint64]bool)
	err := atomicfile.WriteFunc(r.path("rows"), func(file io.Writer) error {
		w := bufio.NewWriter(file)
		keep := func(source uint64, key []byte) error {
			if written.has(key) {
				return nil
			}
			_, _ = w.Write(appendRow(w.AvailableBuffer(), source, key)) // Flush has the error.
			return written.add(source, key)
		}
		err := r.read("new", func(source uint64, key []byte) error {
			_, renewed[source] = whole[source]
			return keep(source, key)
		})
		if err != nil {
			return err
		}
		err = r.read("rows", func(source uint64, key []byte) error {
			if !written.has(key) && (source == stale || renewed[source] || whole[source]) {
				source = stale
				staleKeys = append(staleKeys, string(key))
			}
			return keep(source, key)
		})
		return errors.Join(err, w.Flush())
	})
	if err != nil && !errors.Is(err, ErrTooManyRows) {
		return nil, diskFailed(err)
	}
	if gone := os.Remove(r.path("new")); gone != nil && !errors.Is(gone, fs.ErrNotExist) {
		return nil, diskFailed(gone)
	}
	return staleKeys, err
}

// UnreportedKeys returns the keys of the rows that Settle has not yet found to be stale. --from-start is about to forget them.
func (r RowLog) UnreportedKeys() (keys []string) {
	add := func(source uint64, key []byte) error {
		if source != stale && len(keys) < rowsMax {
			keys = append(keys, string(key))
		}
		return nil
	}
	_ = errors.Join(r.read("rows", add), r.read("new", add)) // Damaged files must not keep a run from starting over.
	slices.Sort(keys)
	return slices.Compact(keys)
}

// MissingKeys returns those of the keys that the settled runs have not written. It returns none if it cannot tell.
func (r RowLog) MissingKeys(keys []string) []string {
	written := make(keySet)
	if len(keys) == 0 || r.read("rows", written.add) != nil {
		return nil
	}
	return slices.DeleteFunc(keys, func(key string) bool { return written.has([]byte(key)) })
}

// A KeyFunc appends the key of the row that a line of a record becomes.
type KeyFunc = func(dst, line []byte, header map[string]string) []byte

// WrapSink wraps the sink, so that it notes its rows. If one of the taps has given only a part, it refuses to replace an earlier row.
func (r RowLog) WrapSink(sink stream.Sink, keyOf KeyFunc, taps []string) stream.Sink {
	return &notedSink{Sink: sink, rows: r, keyOf: keyOf, taps: taps}
}

type notedSink struct {
	stream.Sink
	rows  RowLog
	keyOf KeyFunc
	taps  []string

	file    *os.File // nil before the first Write
	part    string   // This tap has given a part.
	earlier keySet   // These rows must stay then.
	text    []byte
	key     []byte
}

// open is called at the first Write. A total has a result by then, so its taps have ended.
func (s *notedSink) open() (err error) {
	var part bool
	if s.part, part = FindPartialInput(s.rows.Dir, s.taps); part {
		s.earlier = make(keySet)
		if err := s.rows.read("rows", s.earlier.add); err != nil && !errors.Is(err, ErrTooManyRows) {
			return err
		}
	}
	if err := os.MkdirAll(s.rows.Dir, 0o700); err != nil {
		return err
	}
	s.file, err = os.OpenFile(s.rows.path("new"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	return err
}

// Write notes the rows before the table gets them.
func (s *notedSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if s.file == nil {
		if err := s.open(); err != nil {
			return &stream.ConfigError{Err: diskFailed(err)}
		}
	}
	s.text = s.text[:0]
	for i := range rs {
		for line := range bytes.SplitSeq(rs[i].Body, []byte{'\n'}) {
			if fieldpath.IsBlank(line) {
				continue
			}
			s.key = s.keyOf(s.key[:0], line, rs[i].Header)
			key := oneLine(s.key)
			if s.earlier.has(key) {
				return &stream.ConfigError{Err: fmt.Errorf("role %s has not given all earlier lines again, so upsert would replace the total of %s "+
					"by a part: give all input to a run with --from-start", s.part, key)}
			}
			s.text = appendRow(s.text, rs[i].ID.Source, key)
		}
	}
	if _, err := s.file.Write(s.text); err != nil {
		return stream.Retry(0, diskFailed(err))
	}
	if err := s.file.Sync(); err != nil {
		return stream.Retry(0, diskFailed(err))
	}
	return s.Sink.Write(ctx, rs, seen)
}

// oneLine cuts a key to keyBytesMax, and overwrites its control characters.
func oneLine(key []byte) []byte {
	key = key[:min(len(key), keyBytesMax)]
	for i, c := range key {
		if c < ' ' {
			key[i] = '?'
		}
	}
	return key
}

// Missing implements fieldpath.MissingCounter.
func (s *notedSink) Missing() []fieldpath.Count {
	if counter, ok := s.Sink.(fieldpath.MissingCounter); ok {
		return counter.Missing()
	}
	return nil
}

func (s *notedSink) Close() error {
	if s.file != nil {
		_ = s.file.Close() // All of it is on the disk.
		s.file = nil
	}
	return s.Sink.Close()
}
