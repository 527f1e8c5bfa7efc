package text

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"weir/internal/connector/taptest"
)

func frameAll(r FramingRule, in io.Reader) ([][]byte, error) {
	bodies, _, err := taptest.ReadAll(&Reader{src: &stdinSource{r: in}, rule: r})
	return bodies, err
}

func TestFramingSplitsRecords(t *testing.T) {
	for _, tc := range []struct {
		name string
		rule FramingRule
		in   string
		want string // the bodies, quoted
		err  string
	}{
		{"nothing", FramingRule{Cut: FrameLines, RecordMax: 8}, "", "", ""},
		{"lines", FramingRule{Cut: FrameLines, RecordMax: 8}, "a\nbc\n", `"a""bc"`, ""},
		{"no final newline", FramingRule{Cut: FrameLines, RecordMax: 8}, "a\nbc", `"a""bc"`, ""},
		{"empty lines", FramingRule{Cut: FrameLines, RecordMax: 8}, "\n\na\n\n", `"""""a"""`, ""},
		{"CR and NUL stay", FramingRule{Cut: FrameLines, RecordMax: 8}, "a\r\n\x00\n", `"a\r""\x00"`, ""},
		{"a line at the limit", FramingRule{Cut: FrameLines, RecordMax: 4}, "1234\n1234", `"1234""1234"`, ""},
		{"a line above it", FramingRule{Cut: FrameLines, RecordMax: 4}, "a\n12345\n", `"a"`, "stdin: the line at byte 2 is longer than 4 bytes: raise record-max"},
		{"a last line above it", FramingRule{Cut: FrameLines, RecordMax: 4}, "a\n12345", `"a"`, "stdin: the line at byte 2 is longer than 4 bytes: raise record-max"},
		{"a block", FramingRule{Cut: FrameGrowingBlocks, RecordMax: 8 << 10}, "a\nb\n", `"a\nb"`, ""},
		{"a block of nothing", FramingRule{Cut: FrameGrowingBlocks, RecordMax: 8 << 10}, "\n", `""`, ""},
		{"a block that ends empty", FramingRule{Cut: FrameGrowingBlocks, RecordMax: 8 << 10}, "a\n\n", `"a\n"`, ""},
		{"to the end of the line", FramingRule{Cut: FrameFixedBlocks, RecordMax: 99, Block: 3}, "a\nbcd\ne\nf\n", `"a\nbcd""e\nf"`, ""},
		{"exactly the target", FramingRule{Cut: FrameFixedBlocks, RecordMax: 99, Block: 4}, "a\nb\nc\nd\n", `"a\nb""c\nd"`, ""},
		{"a block at the limit", FramingRule{Cut: FrameFixedBlocks, RecordMax: 4, Block: 3}, "ab\ncd\n", `"ab""cd"`, ""},
		{"its last line goes to the next", FramingRule{Cut: FrameFixedBlocks, RecordMax: 6, Block: 4}, "ab\ncde\nfgh\n", `"ab\ncde""fgh"`, ""},
		{"a target above the limit", FramingRule{Cut: FrameFixedBlocks, RecordMax: 4, Block: 99}, "ab\ncd\nefg\nh", `"ab""cd""efg""h"`, ""},
		{"a block's line above it", FramingRule{Cut: FrameFixedBlocks, RecordMax: 4, Block: 2}, "abcd\nefghi\n", `"abcd"`, "stdin: the line at byte 5 is longer than 4 bytes: raise record-max"},
		{"what is there", FramingRule{Cut: FrameAvailableLines, RecordMax: 99}, "a\nb\nc", `"a\nb""c"`, ""},
		{"what is there, at the limit", FramingRule{Cut: FrameAvailableLines, RecordMax: 4}, "a\nb\ncd\nefgh", `"a\nb""cd""efgh"`, ""},
		{"what is there, above it", FramingRule{Cut: FrameAvailableLines, RecordMax: 4}, "a\nefghi", `"a"`, "stdin: the line at byte 2 is longer than 4 bytes: raise record-max"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			for _, in := range []io.Reader{
				strings.NewReader(tc.in),
				iotest.DataErrReader(strings.NewReader(tc.in)),
				iotest.OneByteReader(strings.NewReader(tc.in)),
			} {
				if _, one := in.(*strings.Reader); !one && tc.rule.Cut == FrameAvailableLines {
					continue // In this mode, boundaries depend on the size of reads.
				}
				bodies, err := frameAll(tc.rule, in)
				got := ""
				for _, b := range bodies {
					got += fmt.Sprintf("%q", b)
				}
				if got != tc.want || taptest.ErrorMessage(err) != tc.err {
					t.Errorf("by %T: got %s, %q; want %s, %q", in, got, taptest.ErrorMessage(err), tc.want, tc.err)
				}
				var de *DataError
				if err != nil && (!errors.As(err, &de) || de.ExitCode() != 65) {
					t.Errorf("%v is no DataError of exit code 65", err)
				}
			}
		})
	}
}

func TestTargetBytesGrowsWithInput(t *testing.T) {
	for _, tc := range []struct {
		before int64
		want   int
	}{
		{0, 4 << 10},
		{64 * 4 << 10, 4 << 10},
		{1 << 20, 16 << 10},
		{32<<20 - 64, 512<<10 - 1},
		{1 << 40, 512 << 10},
	} {
		if got := (FramingRule{Cut: FrameGrowingBlocks, RecordMax: 1 << 20}).targetBytes(tc.before); got != tc.want {
			t.Errorf("after %d bytes the target is %d, want %d", tc.before, got, tc.want)
		}
	}
}

// FuzzCut checks, for any text and limit, that no bytes are lost and that the size of reads does not affect the
// records.
func FuzzCut(f *testing.F) {
	f.Add([]byte("a\nb\n\nlonger line\n"), uint8(0), uint8(20), uint8(5), uint8(3))
	f.Add([]byte("\n\n\nxxxxxxxxxxxxxxx"), uint8(2), uint8(7), uint8(4), uint8(1))
	f.Add([]byte("one\ntwo\nthree"), uint8(3), uint8(5), uint8(4), uint8(200))
	f.Fuzz(func(t *testing.T, in []byte, kind, limit, block, chunk uint8) {
		r := FramingRule{Cut: FramingMode(kind % 4), RecordMax: int(limit) + 1, Block: int(block)}
		whole, err := frameAll(r, bytes.NewReader(in))
		parts, errParts := frameAll(r, &chunkedReader{in: in, size: int(chunk) + 1})
		if (err == nil) != (errParts == nil) {
			t.Fatalf("whole: %v, in parts: %v", err, errParts)
		}
		if r.Cut != FrameAvailableLines && fmt.Sprintf("%q", whole) != fmt.Sprintf("%q", parts) {
			t.Fatalf("whole: %q, in parts: %q", whole, parts)
		}
		for _, bodies := range [][][]byte{whole, parts} {
			got := taptest.JoinLines(bodies)
			if err == nil && !bytes.Equal(got, taptest.WithNewline(in)) {
				t.Fatalf("%q came out as %q", in, got)
			}
			if !bytes.HasPrefix(taptest.WithNewline(in), got) {
				t.Fatalf("%q came out as %q", in, got)
			}
			for _, b := range bodies {
				if len(b) > r.RecordMax {
					t.Fatalf("%q is longer than %d", b, r.RecordMax)
				}
			}
		}
		tooLong := false
		for line := range bytes.SplitSeq(in, newline) {
			tooLong = tooLong || len(line) > r.RecordMax
		}
		if tooLong != (err != nil) {
			t.Fatalf("a line is too long: %v; error: %v", tooLong, err)
		}
	})
}

// A chunkedReader returns at most size bytes per Read.
type chunkedReader struct {
	in   []byte
	size int
}

func (c *chunkedReader) Read(p []byte) (int, error) {
	if len(c.in) == 0 {
		return 0, io.EOF
	}
	n := copy(p[:min(len(p), c.size)], c.in)
	c.in = c.in[n:]
	return n, nil
}

func TestPlannedSizeIsFoundByHash(t *testing.T) {
	for _, tc := range []struct {
		cfg  Config
		size int64
		want int
	}{
		{Config{Workers: 2}, 0, MinBlockBytes},
		{Config{Workers: 2}, 1 << 20, 32 << 10},
		{Config{Workers: 2}, 7 << 20, 192 << 10},
		{Config{Workers: 64}, 1 << 20, MinBlockBytes},
		{Config{Workers: 2}, 1 << 40, DefaultMaxBlockBytes},
		{Config{Workers: 2, BlockMax: 4 << 20}, 1 << 40, 4 << 20},
		{Config{Workers: 2, BlockMax: 4 << 20}, 48 << 20, 1536 << 10},
		{Config{Workers: 2, BlockMax: 4 << 20, RecordMax: 1 << 19}, 1 << 40, DefaultMaxBlockBytes},
		{Config{Workers: 2, BlockMax: 4 << 20, CSV: true}, 1 << 40, DefaultMaxBlockBytes},
	} {
		got := tc.cfg.planBlockBytes(tc.size)
		planned := FramingRule{Cut: FramePlannedPerFile, RecordMax: 1 << 20, Block: got}
		if found, _ := (FramingRule{Cut: FramePlannedBlocks, RecordMax: 1 << 20}).FindByHash(planned.Hash()); got != tc.want || found != planned {
			t.Errorf("%+v, %d bytes: blocks of %d, found again as %d; want %d", tc.cfg, tc.size, got, found.Block, tc.want)
		}
	}
}

// TestLongLineInALargeBlock checks that RecordMax still limits each line of a block that may be larger than RecordMax.
func TestLongLineInALargeBlock(t *testing.T) {
	r := FramingRule{Cut: FramePlannedBlocks, RecordMax: 1 << 20, Block: 4 << 20}
	for _, length := range []int{1 << 20, 1<<20 + 1} {
		text := taptest.KilobyteLines(1500) + strings.Repeat("y", length) + "\nlast\n"
		bodies, _, err := taptest.ReadAll(&Reader{src: &stdinSource{r: strings.NewReader(text)}, rule: r, bytesBefore: 1 << 30})
		want := "<nil>"
		if length > 1<<20 {
			text, want = taptest.KilobyteLines(1500), "stdin: the line at byte 1536000 is longer than 1048576 bytes: raise record-max"
		}
		if len(bodies) != 1 || !bytes.Equal(taptest.JoinLines(bodies), []byte(text)) || fmt.Sprint(err) != want {
			t.Errorf("a line of %d bytes: %d records, %v", length, len(bodies), err)
		}
	}
}
