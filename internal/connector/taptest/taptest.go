// Package taptest helps tests to make input for taps, and to read their records. Only tests import it.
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

func EncodeUTF16(text string, big bool) string {
	var order binary.AppendByteOrder = binary.LittleEndian
	if big {
		order = binary.BigEndian
	}
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// ReadCSV returns the rows of a tap from a position on, with blanks between them.
func ReadCSV(t *testing.T, tp stream.Tap, at stream.Position) (string, []stream.Position, error) {
	t.Helper()
	r, err := Open(t, tp, at)
	if err != nil {
		return "", nil, err
	}
	bodies, marks, err := ReadAll(r)
	return strings.ReplaceAll(strings.TrimSpace(string(JoinLines(bodies))), "\n", " "), marks, err
}

// ReadAll reads every record of a reader, and its marks.
func ReadAll(r stream.Reader) (bodies [][]byte, marks []stream.Position, err error) {
	for {
		o, m, err := r.Next(context.Background())
		if errors.Is(err, io.EOF) {
			return bodies, marks, nil
		}
		if err != nil {
			return bodies, marks, err
		}
		bodies = append(bodies, bytes.Clone(o.Body))
		marks = append(marks, bytes.Clone(m))
	}
}

// JoinLines is what a sink of text writes of the bodies.
func JoinLines(bodies [][]byte) []byte {
	var b bytes.Buffer
	for _, body := range bodies {
		b.Write(body)
		b.WriteByte('\n')
	}
	return b.Bytes()
}

// WithNewline is text with its last newline.
func WithNewline(text []byte) []byte {
	if len(text) == 0 || bytes.HasSuffix(text, []byte("\n")) {
		return text
	}
	return append(bytes.Clone(text), '\n')
}

func ErrorMessage(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// Open opens the one partition of a tap.
func Open(t *testing.T, tp stream.Tap, at stream.Position) (stream.Reader, error) {
	t.Helper()
	parts, err := tp.Partitions(t.Context())
	if err != nil || len(parts) != 1 {
		t.Fatalf("partitions %q, %v", parts, err)
	}
	r, err := tp.Open(t.Context(), parts[0], at)
	if err == nil {
		t.Cleanup(func() {
			if err := r.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	return r, err
}

// WriteFile makes a file of dir.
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

// TotalLag returns the sum of the lags of all partitions after a position.
func TotalLag(t *testing.T, tp stream.Tap, at stream.Position) (sum stream.Lag) {
	t.Helper()
	parts, err := tp.Partitions(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range parts {
		lag, err := tp.(stream.LagTap).Lag(t.Context(), part, at)
		if err != nil {
			t.Fatal(err)
		}
		sum = stream.Lag{Unit: lag.Unit, Behind: sum.Behind + lag.Behind, Total: sum.Total + lag.Total, Files: sum.Files + lag.Files}
	}
	return sum
}

// ReadPositions opens a tap at its start, and returns the positions after its first n records.
func ReadPositions(t *testing.T, tp stream.Tap, n int) (r stream.Reader, all []stream.Position) {
	t.Helper()
	r, err := Open(t, tp, nil)
	for i := 0; i < n && err == nil; i++ {
		var at stream.Position
		_, at, err = NextWithin(t, r, time.Minute)
		all = append(all, at)
	}
	if err != nil {
		t.Fatal(err)
	}
	return r, all
}

func Must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// KilobyteLines is a text of n lines of 1 KiB.
func KilobyteLines(n int) string { return strings.Repeat(strings.Repeat("x", 1023)+"\n", n) }

// NextWithin is the next record of a reader, which must come within a while, and its mark.
func NextWithin(t *testing.T, r stream.Reader, within time.Duration) (string, stream.Position, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	o, m, err := r.Next(ctx)
	return string(o.Body), bytes.Clone(m), err
}

// PositionAfter reads so many records of a tap and returns the mark behind them.
func PositionAfter(t *testing.T, tp stream.Tap, n int) stream.Position {
	t.Helper()
	r, err := Open(t, tp, nil)
	if err != nil {
		t.Fatal(err)
	}
	var at stream.Position
	for range n {
		if _, at, err = r.Next(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	return append(stream.Position{}, at...)
}

// BlockingPipe is a pipe as a shell makes one: it blocks.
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

// Compress is text as the content of a file of that name; parts after the first are members or frames
// of their own.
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
