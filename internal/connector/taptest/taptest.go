// Package taptest helps tests create input for taps and read their records. Only tests import it.
package taptest

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"weir/stream"
)

// EncodeUTF16 returns text in UTF-16, without adding a byte order mark.
func EncodeUTF16(text string, bigEndian bool) string {
	var order binary.AppendByteOrder = binary.LittleEndian
	if bigEndian {
		order = binary.BigEndian
	}
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// ReadCSV reads a tap from pos to its end. It returns all lines joined by spaces, so that a test can compare them with one
// short string, and the position after each record. It parses no CSV itself, and works for any tap that emits text.
func ReadCSV(t *testing.T, tap stream.Tap, pos stream.Position) (string, []stream.Position, error) {
	t.Helper()
	r, err := Open(t, tap, pos)
	if err != nil {
		return "", nil, err
	}
	bodies, positions, err := ReadAll(r)
	return strings.ReplaceAll(strings.TrimSpace(string(JoinLines(bodies))), "\n", " "), positions, err
}

// ReadAll reads r to its end, and returns copies of the body and the position of each record.
func ReadAll(r stream.Reader) (bodies [][]byte, positions []stream.Position, err error) {
	for {
		record, pos, err := r.Next(context.Background())
		if errors.Is(err, io.EOF) {
			return bodies, positions, nil
		}
		if errors.Is(err, stream.ErrGap) {
			continue
		}
		if err != nil {
			return bodies, positions, err
		}
		bodies = append(bodies, bytes.Clone(record.Body))
		positions = append(positions, bytes.Clone(pos))
	}
}

// JoinLines returns what a text sink would write for these bodies: each one followed by a newline.
func JoinLines(bodies [][]byte) []byte {
	var b bytes.Buffer
	for _, body := range bodies {
		b.Write(body)
		b.WriteByte('\n')
	}
	return b.Bytes()
}

// WithNewline adds a final newline to non-empty text that lacks one.
func WithNewline(text []byte) []byte {
	if len(text) == 0 || bytes.HasSuffix(text, []byte("\n")) {
		return text
	}
	return append(bytes.Clone(text), '\n')
}

// ErrorMessage returns the message of err, or "" if err is nil.
func ErrorMessage(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// Open opens the only partition of a tap at pos. The reader is closed when the test ends.
func Open(t *testing.T, tap stream.Tap, pos stream.Position) (stream.Reader, error) {
	t.Helper()
	partitions, err := tap.Partitions(t.Context())
	if err != nil || len(partitions) != 1 {
		t.Fatalf("partitions %q, %v", partitions, err)
	}
	r, err := tap.Open(t.Context(), partitions[0], pos)
	if err == nil {
		t.Cleanup(func() {
			if err := r.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	return r, err
}

// WriteFile creates a file below dir, along with any parent directories, and returns its path.
func WriteFile(t testing.TB, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// TotalLag returns how much input a tap has left to read from pos on, summed over all partitions. That amount is in the
// result's field Behind.
func TotalLag(t *testing.T, tap stream.Tap, pos stream.Position) (sum stream.Lag) {
	t.Helper()
	partitions, err := tap.Partitions(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, partition := range partitions {
		lag, err := tap.(stream.LagTap).Lag(t.Context(), partition, pos)
		if err != nil {
			t.Fatal(err)
		}
		sum = stream.Lag{Unit: lag.Unit, Behind: sum.Behind + lag.Behind, Total: sum.Total + lag.Total, Files: sum.Files + lag.Files}
	}
	return sum
}

// ReadPositions opens a tap at its start, and returns the reader and the positions after each of its first n records.
func ReadPositions(t *testing.T, tap stream.Tap, n int) (r stream.Reader, positions []stream.Position) {
	t.Helper()
	r, err := Open(t, tap, nil)
	for i := 0; i < n && err == nil; i++ {
		var pos stream.Position
		_, pos, err = NextWithin(t, r, time.Minute)
		positions = append(positions, pos)
	}
	if err != nil {
		t.Fatal(err)
	}
	return r, positions
}

// Must returns v, or panics if err is not nil.
func Must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// KilobyteLines returns n lines of 1 KiB each.
func KilobyteLines(n int) string { return strings.Repeat(strings.Repeat("x", 1023)+"\n", n) }

// NextWithin returns the body and position of the next record, or an error if none arrives within timeout.
func NextWithin(t *testing.T, r stream.Reader, timeout time.Duration) (string, stream.Position, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	record, pos, err := r.Next(ctx)
	return string(record.Body), bytes.Clone(pos), err
}

// PositionAfter reads the first n records of a tap, and returns the position after them.
func PositionAfter(t *testing.T, tap stream.Tap, n int) stream.Position {
	t.Helper()
	r, err := Open(t, tap, nil)
	if err != nil {
		t.Fatal(err)
	}
	var pos stream.Position
	for range n {
		if _, pos, err = r.Next(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	return append(stream.Position{}, pos...)
}

// BlockingPipe returns a pipe in blocking mode, as a shell creates it. os.Pipe would return a non-blocking one.
func BlockingPipe(t *testing.T) (r, w *os.File) {
	t.Helper()
	var fds [2]int
	if err := syscall.Pipe(fds[:]); err != nil {
		t.Fatal(err)
	}
	syscall.CloseOnExec(fds[0])
	syscall.CloseOnExec(fds[1])
	r, w = os.NewFile(uintptr(fds[0]), "r"), os.NewFile(uintptr(fds[1]), "w")
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	return r, w
}

// Compress compresses parts according to the extension of name: .gz, .zst, or anything else for no compression. Each
// part becomes a separate gzip member or zstd frame.
func Compress(t *testing.T, name string, parts ...string) string {
	t.Helper()
	var out bytes.Buffer
	for _, part := range parts {
		var w io.WriteCloser
		switch filepath.Ext(name) {
		case ".gz":
			w = gzip.NewWriter(&out)
		case ".zst":
			var err error
			if w, err = zstd.NewWriter(&out, zstd.WithEncoderConcurrency(1), zstd.WithZeroFrames(true)); err != nil {
				t.Fatal(err)
			}
		default:
			out.WriteString(part)
			continue
		}
		if _, err := io.WriteString(w, part); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
	}
	return out.String()
}
