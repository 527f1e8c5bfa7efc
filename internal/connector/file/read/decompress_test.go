package read

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// A compressed file yields the same records and positions as its plain text, when resuming from any position.
func TestDecompression(t *testing.T) {
	tier.Slow(t)
	var b strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&b, "line %d %s\n", i, strings.Repeat("x", i%70))
	}
	long := b.String()
	parts := []string{long[:1], long[1:70_001], "", long[70_001:], "no newline"}
	const skippable = "\x5a\x2a\x4d\x18\x03\x00\x00\x00abc"
	for _, block := range []bool{false, true} {
		var want [][]byte
		var marks []stream.Position
		for _, ext := range []string{"", ".gz", ".zst"} {
			dir := t.TempDir()
			first := taptest.Compress(t, "a"+ext, parts...)
			if ext == ".zst" {
				first = skippable + first + skippable
			}
			if ext == ".gz" {
				first += strings.Repeat("\x00", 512) // zero padding, as on magnetic tape
			}
			taptest.WriteFile(t, dir, "a"+ext, first)
			taptest.WriteFile(t, dir, "b"+ext, taptest.Compress(t, "b"+ext, ""))
			taptest.WriteFile(t, dir, "c", "of text\n")
			taptest.WriteFile(t, dir, "d"+ext, taptest.Compress(t, "d"+ext, "the end"))
			tp, err := NewGlobTap([]string{dir + "/*"}, text.Config{Block: block})
			if err != nil {
				t.Fatal(err)
			}
			r, err := taptest.Open(t, tp, nil)
			if err != nil {
				t.Fatal(err)
			}
			bodies, ms, err := taptest.ReadAll(r)
			if err != nil {
				t.Fatal(err)
			}
			if ext == "" {
				want, marks = bodies, ms
				if got := string(taptest.JoinLines(bodies)); got != strings.Join(parts, "")+"\nof text\nthe end\n" {
					t.Fatalf("%d bytes of text", len(got))
				}
				continue
			}
			if !bytes.Equal(taptest.JoinLines(bodies), taptest.JoinLines(want)) || len(ms) != len(marks) {
				t.Fatalf("%s, block=%v: %d records, the text has %d", ext, block, len(bodies), len(want))
			}
			for i := 0; i < len(ms); i += 1 + len(ms)/20 {
				if !sameText(t, ms[i], marks[i]) {
					t.Fatalf("%s: mark %d is %x, of the text %x", ext, i, ms[i], marks[i])
				}
				r, err := taptest.Open(t, tp, ms[i])
				if err != nil {
					t.Fatal(err)
				}
				rest, _, err := taptest.ReadAll(r)
				if err != nil || !bytes.Equal(taptest.JoinLines(rest), taptest.JoinLines(want[i+1:])) {
					t.Fatalf("%s: from mark %d on, %d records, error %v; want %d", ext, i, len(rest), err, len(want)-i-1)
				}
			}
		}
	}
}

// sameText reports whether two positions have the same text before them, and the same framing rule.
func sameText(t *testing.T, a, b stream.Position) bool {
	p, err := filepos.Decode(a)
	q, err2 := filepos.Decode(b)
	if err != nil || err2 != nil {
		t.Fatal(err, err2)
	}
	return p.RuleHash == q.RuleHash && p.PartitionOffset == q.PartitionOffset
}

func TestDecompressionErrors(t *testing.T) {
	dir := t.TempDir()
	lines := strings.Repeat("a line, and another\n", 1000)
	gz, zst := taptest.Compress(t, ".gz", lines), taptest.Compress(t, ".zst", lines)
	flip := func(s string, i int) string { return s[:i] + string(s[i]^1) + s[i+1:] }
	const wide = " needs a window above 128 MiB: compress it with --long=27 or less, or read it with tap: {sh: 'zstd -dc --long=31 PATH'}"
	fifo := filepath.Join(dir, "fifo.gz")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name, file, content string
		at                  stream.Position
		err                 string // FILE stands for the path
	}{
		{"in the head", "head.gz", gz[:5], nil, "FILE: the gzip data ends in the middle, at byte 5: the file is truncated"},
		{"in the head", "head.zst", zst[:3], nil, "FILE: the zstd data ends in the middle, at byte 3: the file is truncated"},
		{"in the middle", "mid.gz", gz[:len(gz)/2], nil, fmt.Sprintf("FILE: the gzip data ends in the middle, at byte %d: the file is truncated", len(gz)/2)},
		{"in the middle", "mid.zst", zst[:len(zst)/2], nil, fmt.Sprintf("FILE: the zstd data ends in the middle, at byte %d: the file is truncated", len(zst)/2)},
		{"in the second", "second.gz", gz + gz[:len(gz)-1], nil, fmt.Sprintf("FILE: the gzip data ends in the middle, at byte %d: the file is truncated", 2*len(gz)-1)},
		{"in the second", "second.zst", zst + zst[:len(zst)-1], nil, fmt.Sprintf("FILE: the zstd data ends in the middle, at byte %d: the file is truncated", 2*len(zst)-1)},
		{"a damaged head", "magic.gz", flip(gz, 0), nil, "FILE: invalid or damaged gzip data at byte 0: gzip: invalid header"},
		{"a few bytes", "short.gz", "a\x00c", nil, "FILE: invalid or damaged gzip data at byte 0: gzip: invalid header"},
		{"a damaged head", "magic.zst", flip(zst, 0), nil, "FILE: invalid or damaged zstd data at byte 4: invalid input: magic number mismatch"},
		{"flipped", "sum.gz", flip(gz, len(gz)-6), nil, fmt.Sprintf("FILE: invalid or damaged gzip data at byte %d: gzip: invalid checksum", len(gz))},
		{"flipped", "sum.zst", flip(zst, len(zst)-2), nil, fmt.Sprintf("FILE: invalid or damaged zstd data at byte %d: CRC check failed", len(zst))},
		{"behind zeros", "zeros.gz", gz + "\x00\x00" + gz, nil, fmt.Sprintf("FILE: invalid or damaged gzip data at byte %d: gzip: invalid header", len(gz)+3)},
		{"a window of 128 MiB", "long.zst", "\x28\xb5\x2f\xfd\x00\x88\x01\x00\x00", nil, ""},
		{"a window of 256 MiB", "wide.zst", "\x28\xb5\x2f\xfd\x00\x90\x01\x00\x00", nil, "FILE: the frame at byte 6" + wide},
		{"a segment of 256 MiB", "wide.zst", "\x28\xb5\x2f\xfd\xa0\x00\x00\x00\x10\x01\x00\x00", nil, "FILE: the frame at byte 9" + wide},
		{"a dictionary", "d.zst", "\x28\xb5\x2f\xfd\x01\x00\x07\x01\x00\x00", nil,
			"FILE: the frame at byte 7 needs a dictionary: read it with tap: {sh: 'zstd -dc -D DICTIONARY PATH'}"},
		{"short for the mark", "short.gz", gz, positionAt(1 << 20), fmt.Sprintf("FILE has %d bytes, but 1048576 were read before: it was replaced", len(lines))},
		{"bad before the mark", "bad.gz", gz[:len(gz)/2], positionAt(int64(len(lines)) - 5), fmt.Sprintf("read the input: FILE: the gzip data ends in the middle, at byte %d: the file is truncated", len(gz)/2)},
		{"a pipe", "fifo.gz", "", nil, "read the input: FILE is not a regular file: decompress it first, or read it with tap: {sh: 'cat PATH'}"},
	} {
		path := filepath.Join(dir, tc.file)
		if path == fifo {
			// Opening a named pipe blocks until it has a writer.
			f, err := os.OpenFile(fifo, os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
		} else {
			taptest.WriteFile(t, dir, tc.file, tc.content)
		}
		tp, err := NewFileTap(path, text.Config{})
		if err != nil {
			t.Fatal(err)
		}
		var bodies [][]byte
		r, err := taptest.Open(t, tp, tc.at)
		if err == nil {
			bodies, _, err = taptest.ReadAll(r)
		}
		if want := strings.ReplaceAll(tc.err, "FILE", path); taptest.ErrorMessage(err) != want {
			t.Errorf("%s: error %q, want %q", tc.name, taptest.ErrorMessage(err), want)
		}
		var damaged *text.DamagedError
		if errors.As(err, &damaged) && stream.ExitCode(err) != 65 {
			t.Errorf("%s: exit code %d", tc.name, stream.ExitCode(err))
		}
		for _, b := range bodies {
			if string(b)+"\n" != lines[:len(b)+1] {
				t.Errorf("%s: a record %.40q", tc.name, b)
			}
		}
	}
}

// However far a file expands, the buffered text is bounded by the record size, and the decoder's memory by its window.
func TestDecompressionBombs(t *testing.T) {
	tier.In(t, tier.E2E)
	dir := t.TempDir()
	const size = 128 << 20
	for _, ext := range []string{".gz", ".zst"} {
		for _, tc := range []struct{ name, line, err string }{
			{"a line", "\x00", "PATH: the line at byte 0 is longer than 1048576 bytes: raise record-max"},
			{"lines", "\n", ""},
		} {
			path := taptest.WriteFile(t, dir, "bomb"+ext, taptest.Compress(t, ext, strings.Repeat(tc.line, size)))
			tp, err := NewFileTap(path, text.Config{Block: true})
			if err != nil {
				t.Fatal(err)
			}
			runtime.GC()
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			r, err := taptest.Open(t, tp, nil)
			if err != nil {
				t.Fatal(err)
			}
			n := 0
			for err == nil {
				var o stream.Out
				if o, _, err = r.Next(t.Context()); err == nil {
					n += len(o.Body) + 1
				}
			}
			runtime.ReadMemStats(&after)
			if errors.Is(err, io.EOF) && n == size {
				err = nil
			}
			if want := strings.ReplaceAll(tc.err, "PATH", path); taptest.ErrorMessage(err) != want {
				t.Errorf("%s of %s: error %q after %d bytes, want %q", tc.name, ext, taptest.ErrorMessage(err), n, want)
			}
			if grown := after.TotalAlloc - before.TotalAlloc; grown > 64<<20 {
				t.Errorf("%s of %s: %d MiB were allocated", tc.name, ext, grown>>20)
			}
		}
	}
}

// Any file content is either read or rejected.
func FuzzUnpack(f *testing.F) {
	for _, ext := range []string{".gz", ".zst"} {
		var out bytes.Buffer
		if ext == ".gz" {
			w := gzip.NewWriter(&out)
			_, _ = w.Write([]byte("a\nb\n"))
			_ = w.Close()
		} else {
			w, err := zstd.NewWriter(&out, zstd.WithEncoderConcurrency(1))
			if err != nil {
				f.Fatal(err)
			}
			_, _ = w.Write([]byte("a\nb\n"))
			_ = w.Close()
		}
		f.Add(out.Bytes(), ext == ".zst")
	}
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, content []byte, isZstd bool) {
		path := filepath.Join(dir, "f.gz")
		if isZstd {
			path = filepath.Join(dir, "f.zst")
		}
		if err := os.WriteFile(path, content, 0o644); err != nil {
			t.Fatal(err)
		}
		tp, err := NewFileTap(path, text.Config{RecordMax: 1000})
		if err != nil {
			t.Fatal(err)
		}
		r, err := taptest.Open(t, tp, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err = taptest.ReadAll(r); err != nil && stream.ExitCode(err) != 65 {
			t.Errorf("error %v", err)
		}
	})
}

// The first position in a compressed file has the head checksum of its text, whatever the compression.
func TestCompressedHeadChecksum(t *testing.T) {
	for _, name := range []string{"a.gz", "a.zst"} {
		dir := t.TempDir()
		tp, err := NewFileTap(taptest.WriteFile(t, dir, name, taptest.Compress(t, name, "id\n1\n2\n")), text.Config{})
		if err != nil {
			t.Fatal(err)
		}
		at := taptest.PositionAfter(t, tp, 1)
		for content, want := range map[string]string{"id\n1|\n2\n": "1 2", "id\n1\n2\n|3\n": "1 2 3", "id\n1\n3\n": "reset", "id\n1\n": "reset"} {
			taptest.WriteFile(t, dir, name, taptest.Compress(t, name, strings.Split(content, "|")...))
			got := "reset"
			if r, err := taptest.Open(t, tp, at); err == nil {
				bodies, _, err := taptest.ReadAll(r)
				if err != nil {
					t.Error(err)
				}
				got = strings.Join(strings.Fields(string(taptest.JoinLines(bodies))), " ")
			} else if !errors.Is(err, stream.ErrReset) {
				t.Error(err)
			}
			if got != want {
				t.Errorf("%s of %q: %s, want %s", name, content, got, want)
			}
		}
	}
}

func TestCompressionIsDetectedByContent(t *testing.T) {
	for name, tc := range map[string]struct{ content, want string }{
		"gzip":      {taptest.Compress(t, ".gz", "1\n2\n"), "1\n2\n"},
		"zstd.gz":   {taptest.Compress(t, ".zst", "1\n"), "1\n"},
		"pzstd":     {"P*M\x18\x00\x00\x00\x00" + taptest.Compress(t, ".zst", "1\n"), "1\n"},
		"plain.gz":  {"1\n", "1\n"},
		"empty.gz":  {},
		"empty.zst": {},
	} {
		path := taptest.WriteFile(t, t.TempDir(), name, tc.content)
		for _, cfg := range []text.Config{{}, {Shared: true}, {Files: true}} {
			if cfg.Files {
				tc.want = tc.content + "\n"
			}
			bodies, _, err := taptest.ReadAll(taptest.Must(taptest.Open(t, taptest.Must(NewFileTap(path, cfg)), nil)))
			if got := string(taptest.JoinLines(bodies)); err != nil || got != tc.want {
				t.Errorf("%s, shared %t: read %q, error %v; want %q", name, cfg.Shared, got, err, tc.want)
			}
		}
	}
}

// Each time the buffer is reallocated, the entire line is copied and searched. The allocated bytes therefore measure
// the work.
func TestLongCompressedLineCostsLinearTime(t *testing.T) {
	const size = 8 << 20
	path := taptest.WriteFile(t, t.TempDir(), "a.gz", taptest.Compress(t, ".gz", strings.Repeat("x", size)))
	r := taptest.Must(taptest.Open(t, taptest.Must(NewFileTap(path, text.Config{RecordMax: 2 * size})), nil))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	out, _, err := r.Next(t.Context())
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || len(out.Body) != size || allocated > 10*size {
		t.Errorf("a line of %d bytes allocated %d, error %v", len(out.Body), allocated, err)
	}
}

func TestCompressedObjectIsNotSplit(t *testing.T) {
	content := selfLocatingLines("a", 1, 2000)
	tap := (&memoryStore{texts: map[string]string{"a": taptest.Compress(t, ".gz", content)}}).newTap(text.Config{Shared: true}, "*")
	tap.Objects.RangeBytes = 600
	parts := taptest.Must(tap.Partitions(t.Context()))
	var lines []string
	for _, part := range parts {
		lines = append(lines, readUntilIdle(t, taptest.Must(tap.Open(t.Context(), part, nil))).bodies...)
	}
	if len(parts) < 3 || strings.Join(lines, "\n")+"\n" != content {
		t.Errorf("%d partitions have %d lines", len(parts), len(lines))
	}
}
