package write

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"weir/internal/connector/file/textformat"
	"weir/internal/tier"
	"weir/stream"
)

var compressionFormats = []struct{ ext, program string }{{".gz", "gzip"}, {".zst", "zstd"}}

// decompressFile decompresses a file with the external program in the e2e tier, and with the Go library otherwise.
func decompressFile(t *testing.T, program, path string) (string, error) {
	t.Helper()
	if tier.Running == tier.E2E {
		tier.Need(t, program)
		out, err := exec.Command(program, "-dc", path).Output()
		return string(out), err
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var r io.Reader
	if program == "gzip" {
		r, err = gzip.NewReader(bytes.NewReader(text))
	} else {
		r, err = zstd.NewReader(bytes.NewReader(text), zstd.WithDecoderConcurrency(1))
	}
	if err != nil {
		return "", err
	}
	out, err := io.ReadAll(r)
	return string(out), err
}

func writeRun(t *testing.T, path string, appendMode, fresh bool, writes ...[]stream.Record) {
	t.Helper()
	s, err := OpenFile(FileConfig{Path: path, Append: appendMode})
	if err != nil {
		t.Fatal(err)
	}
	if err := beginSink(t, s, fresh); err != nil {
		t.Fatal(err)
	}
	for _, rs := range writes {
		if err := s.Write(t.Context(), rs, stream.Seen{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

// Other programs can decompress everything that was acked, even if the file has no records.
func TestCompressedOutputIsReadable(t *testing.T) {
	tier.In(t, tier.Default, tier.E2E)
	large := strings.Repeat("x y z", WriteBatchBytes/5)
	for _, p := range compressionFormats {
		path := filepath.Join(t.TempDir(), "out"+p.ext)
		want := ""
		for _, run := range []struct {
			appendMode, fresh bool
			writes            [][]stream.Record
			want              string // appended to the previous content, or replacing it
		}{
			{false, true, nil, ""},
			{false, true, [][]stream.Record{makeRecords("a", "b"), makeRecords("c")}, "a\nb\nc\n"},
			{false, false, [][]stream.Record{makeRecords("d")}, "d\n"},
			{false, true, [][]stream.Record{makeRecords("e")}, "e\n"},
			{true, true, [][]stream.Record{makeRecords(large, "f"), makeRecords(large, large)}, large + "\nf\n" + large + "\n" + large + "\n"},
			{true, false, nil, ""},
		} {
			writeRun(t, path, run.appendMode, run.fresh, run.writes...)
			if run.fresh && !run.appendMode {
				want = ""
			}
			want += run.want
			if got, err := decompressFile(t, p.program, path); err != nil || got != want {
				t.Errorf("%s: unpacked %d bytes %.40q, error %v; want %d %.40q", p.ext, len(got), got, err, len(want), want)
			}
		}
	}
}

// Wherever a file is torn, the run resumes after the last complete frame.
func TestCompressedOutputResumesAfterTornWrite(t *testing.T) {
	tier.In(t, tier.Default, tier.E2E)
	tier.Slow(t)
	for _, p := range compressionFormats {
		dir := t.TempDir()
		path := filepath.Join(dir, "out"+p.ext)
		ends := []int64{0} // the size of the file after each write
		texts := []string{""}
		s, err := OpenFile(FileConfig{Path: path})
		if err != nil {
			t.Fatal(err)
		}
		rng := rand.New(rand.NewPCG(1, 2))
		for i := range 6 {
			noise := make([]byte, 300*i*i) // Noise compresses badly, which produces raw blocks.
			for j := range noise {
				noise[j] = byte('a' + rng.IntN(26))
			}
			body := fmt.Sprintf("%d %s %s", i, noise, strings.Repeat("y", 100*i))
			if err := s.Write(t.Context(), makeRecords(body), stream.Seen{}); err != nil {
				t.Fatal(err)
			}
			info, err := os.Stat(path)
			if err != nil {
				t.Fatal(err)
			}
			ends, texts = append(ends, info.Size()), append(texts, texts[i]+body+"\n")
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		all, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		empty := int64(len(textformat.FormatOf(path, "").AppendFrame(nil, nil)))
		for cut := empty; cut <= int64(len(all)); cut += 1 + cut/10 {
			torn := filepath.Join(dir, "torn"+p.ext)
			if err := os.WriteFile(torn, all[:cut], 0o644); err != nil {
				t.Fatal(err)
			}
			want := ""
			for i, end := range ends {
				if end <= cut {
					want = texts[i]
				}
			}
			removeJournal(t, torn)
			writeRun(t, torn, false, false, makeRecords("again"))
			if got, err := decompressFile(t, p.program, torn); err != nil || got != want+"again\n" {
				t.Fatalf("%s cut at %d: unpacked %d bytes, error %v; want %d", p.ext, cut, len(got), err, len(want)+6)
			}
		}
	}
}

// removeJournal deletes the journal, so that the file looks as if another program had written it.
func removeJournal(t *testing.T, path string) {
	t.Helper()
	if err := os.Remove(newJournal(nil, path).path); err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
}

// Damage that no crash of a sink can have caused is reported, and the file is not truncated.
func TestDamagedCompressedFileIsReported(t *testing.T) {
	gz := string(textformat.FormatOf(".gz", "").AppendFrame(nil, []byte("a\n")))
	zst := string(textformat.FormatOf(".zst", "").AppendFrame(nil, []byte("a line\n")))
	for _, tc := range []struct{ name, file, existing, want string }{
		{"text", "out.gz", "hello, this is no gzip file", "PATH cannot be appended to: it is damaged from byte 0 (gzip: invalid header): move it away, or shorten it with truncate -s 0"},
		{"text", "out.zst", "hello, this is no zstd file", "PATH cannot be appended to: it is damaged from byte 0 (invalid input: magic number mismatch): move it away, or shorten it with truncate -s 0"},
		{"zeros", "out.gz", gz + strings.Repeat("\x00", 50), fmt.Sprintf("PATH cannot be appended to: it is damaged from byte %d (gzip: invalid header): move it away, or shorten it with truncate -s %[1]d", len(gz))},
		{"a flipped bit", "out.gz", gz + gz[:len(gz)-5] + "\xff" + gz[len(gz)-4:], fmt.Sprintf("PATH cannot be appended to: it is damaged from byte %d (gzip: invalid checksum): move it away, or shorten it with truncate -s %[1]d", len(gz))},
		{"a flipped bit", "out.zst", zst + zst[:len(zst)-6] + "\xff" + zst[len(zst)-5:], fmt.Sprintf("PATH cannot be appended to: it is damaged from byte %d (CRC check failed): move it away, or shorten it with truncate -s %[1]d", len(zst))},
		{"one part, torn", "out.gz", gz[:len(gz)-1], "PATH cannot be appended to: it is damaged from byte 0 (it ends in its first part): move it away, or shorten it with truncate -s 0"},
		{"a reserved block", "out.zst", "\x28\xb5\x2f\xfd\x20\x00\x07\x00\x00", "PATH cannot be appended to: it is damaged from byte 0 (invalid input: reserved block type encountered): move it away, or shorten it with truncate -s 0"},
	} {
		path := filepath.Join(t.TempDir(), tc.file)
		if err := os.WriteFile(path, []byte(tc.existing), 0o644); err != nil {
			t.Fatal(err)
		}
		s, err := OpenFile(FileConfig{Path: path, Append: true})
		if err != nil {
			t.Fatal(err)
		}
		err = beginSink(t, s, true)
		var damaged *textformat.DamagedError
		if want := strings.ReplaceAll(tc.want, "PATH", path); !errors.As(err, &damaged) || err.Error() != want || damaged.ExitCode() != 65 {
			t.Errorf("%s: error %v, want %s", tc.name, err, want)
		}
		if got, _ := os.ReadFile(path); string(got) != tc.existing {
			t.Errorf("%s: it was changed", tc.name)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
}

// lateCancelContext is a context whose Err reports cancellation from the second call on.
type lateCancelContext struct {
	context.Context
	calls int
}

func (c *lateCancelContext) Err() error {
	if c.calls++; c.calls < 2 {
		return nil
	}
	return context.Canceled
}

// Verifying a large compressed file stops when the role is canceled.
func TestCompressedBeginIsCancelable(t *testing.T) {
	for _, p := range compressionFormats {
		path := filepath.Join(t.TempDir(), "out"+p.ext)
		writeRun(t, path, false, true, makeRecords("a"))
		removeJournal(t, path)
		s, err := OpenFile(FileConfig{Path: path})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancelCause(t.Context())
		cause := errors.New("the node leaves")
		cancel(cause)
		if err := s.(*fileSink).Begin(&lateCancelContext{Context: ctx}, false); !errors.Is(err, cause) {
			t.Errorf("%s: error %v, want %v", p.ext, err, cause)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
}

// The sink can append to a file that another program compressed.
func TestAppendToFileCompressedByOtherProgram(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, p := range compressionFormats {
		tier.Need(t, p.program)
		path := filepath.Join(t.TempDir(), "out"+p.ext)
		long := strings.Repeat("a line of another program\n", 40_000)
		cmd := exec.Command(p.program, "-c")
		cmd.Stdin = strings.NewReader(long)
		compressed, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, compressed, 0o644); err != nil {
			t.Fatal(err)
		}
		writeRun(t, path, true, true, makeRecords("ours"))
		if got, err := decompressFile(t, p.program, path); err != nil || got != long+"ours\n" {
			t.Errorf("%s: unpacked %d bytes, error %v", p.ext, len(got), err)
		}
	}
}

// BenchmarkPack measures the speed and the compression ratio for writes of log lines, at various write sizes.
func BenchmarkPack(b *testing.B) {
	var text bytes.Buffer
	rng := rand.New(rand.NewPCG(1, 2))
	for text.Len() < 8<<20 {
		fmt.Fprintf(&text, "2026-07-01T12:%02d:%02d.%06dZ INFO node=n%d link=%d record %d acked after %d us\n",
			rng.IntN(60), rng.IntN(60), rng.IntN(1e6), rng.IntN(9), rng.IntN(99), rng.IntN(1e9), rng.IntN(5000))
	}
	for _, p := range compressionFormats {
		for _, size := range []int{100, 1 << 10, 4 << 10, 32 << 10, 128 << 10, 512 << 10, 8 << 20} {
			b.Run(fmt.Sprintf("%s/%d", p.ext, size), func(b *testing.B) {
				codec := textformat.FormatOf(p.ext, "")
				b.SetBytes(int64(size))
				var out []byte
				in, compressed := 0, 0
				for b.Loop() {
					at := in % (text.Len() - size + 1)
					out = codec.AppendFrame(out[:0], text.Bytes()[at:at+size])
					in += size
					compressed += len(out)
				}
				b.ReportMetric(float64(in)/float64(compressed), "ratio")
			})
		}
	}
}
