package read

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

func TestSplitIntoRanges(t *testing.T) {
	const m = 64 << 20
	for _, tc := range []struct {
		size int64
		n    int
		last filelist.ByteRange
	}{
		{0, 1, filelist.ByteRange{Start: 0, End: -1}}, {m, 1, filelist.ByteRange{Start: 0, End: -1}}, {2*m - 1, 1, filelist.ByteRange{Start: 0, End: -1}}, {2 * m, 2, filelist.ByteRange{Start: m, End: -1}},
		{64 * m, 64, filelist.ByteRange{Start: 63 * m, End: -1}}, {65 * m, 32, filelist.ByteRange{Start: 62 * m, End: -1}}, {1 << 40, 64, filelist.ByteRange{Start: 63 << 34, End: -1}},
	} {
		all := splitIntoRanges(tc.size, minRangeBytes)
		if len(all) != tc.n || all[len(all)-1] != tc.last {
			t.Errorf("%d bytes: %d ranges, the last %v; want %d, %v", tc.size, len(all), all[len(all)-1], tc.n, tc.last)
		}
		tp := &rangesTap{path: "/x[1-2)"}
		for _, s := range all {
			if got, ok := tp.parsePartition(tp.partitionName(s)); !ok || got != s {
				t.Errorf("%s is read as %v, %v", tp.partitionName(s), got, ok)
			}
		}
	}
	tp := &rangesTap{path: "/x"}
	if got := tp.Keep([]string{"/x[0-8)", "/x[8-)", "/x[8-)y", "/x[-8-)", "/y", "/x[08-)", "/x"}); !slices.Equal(got, []string{"/x[0-8)", "/x[8-)", "/x"}) {
		t.Errorf("kept %q", got)
	}
}

// Together the ranges of a file hold each of its lines once, also in blocks and when resuming from any position.
func TestRanges(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	dir := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		rng := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		var content strings.Builder
		for range rng.IntN(300) {
			n := rng.IntN(20)
			if rng.IntN(20) == 0 {
				n = rng.IntN(300) // longer than a range
			}
			content.WriteString(strings.Repeat("x", n) + "\n")
		}
		content.WriteString(rapid.SampledFrom([]string{"", "no newline"}).Draw(t, "end"))
		path := dir + "/f"
		if err := os.WriteFile(path, []byte(content.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		cfg := text.Config{Shared: true, Block: rapid.Bool().Draw(t, "block")}
		tp := &rangesTap{cfg: cfg, path: path, rangeBytes: rapid.Int64Range(1, 200).Draw(t, "each")}
		parts, err := tp.Partitions(t.Context())
		if err != nil || len(parts) > maxRanges {
			t.Fatal(len(parts), err)
		}
		read := func(part string, at stream.Position) ([][]byte, []stream.Position) {
			r, err := tp.Open(t.Context(), part, at)
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			bodies, marks, err := taptest.ReadAll(r)
			if err != nil {
				t.Fatal(err)
			}
			return bodies, marks
		}
		var all [][]byte
		for _, part := range parts {
			bodies, marks := read(part, nil)
			all = append(all, bodies...)
			if len(marks) > 0 {
				i := rng.IntN(len(marks))
				again, _ := read(part, marks[i])
				if got, want := fmt.Sprintf("%q", again), fmt.Sprintf("%q", append([][]byte{}, bodies[i+1:]...)); got != want {
					t.Fatalf("%s from mark %d: got %s, want %s", part, i, got, want)
				}
			}
		}
		if got, want := taptest.JoinLines(all), taptest.WithNewline([]byte(content.String())); !bytes.Equal(got, want) {
			t.Fatalf("%d ranges have %d bytes, the file %d", len(parts), len(got), len(want))
		}
	})
}

// A shared glob divides its files by path: each file is entirely in one partition, and stays there.
func TestSharedGlob(t *testing.T) {
	dir := t.TempDir()
	var want []string
	for i := range 100 {
		taptest.WriteFile(t, dir, fmt.Sprintf("f%02d", i), fmt.Sprintf("a%02d\nb%02d", i, i)) // no newline at the end
		want = append(want, fmt.Sprintf("a%02d", i), fmt.Sprintf("b%02d", i))
	}
	tp, err := NewGlobTap([]string{dir + "/*"}, text.Config{Shared: true})
	if err != nil {
		t.Fatal(err)
	}
	parts, err := tp.Partitions(t.Context())
	if err != nil || len(parts) < 32 || len(parts) > filelist.MaxBuckets {
		t.Fatalf("%d partitions, %v", len(parts), err)
	}
	var got []string
	for _, part := range parts {
		r, err := tp.Open(t.Context(), part, nil)
		if err != nil {
			t.Fatal(err)
		}
		bodies, marks, err := taptest.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		_ = r.Close()
		for _, b := range bodies {
			got = append(got, string(b))
		}
		again, err := tp.Open(t.Context(), part, marks[0])
		if err != nil {
			t.Fatal(err)
		}
		if rest, _, err := taptest.ReadAll(again); err != nil || !bytes.Equal(taptest.JoinLines(rest), taptest.JoinLines(bodies[1:])) {
			t.Errorf("%s from its first mark: %q, %v; want %q", part, rest, err, bodies[1:])
		}
		_ = again.Close()
	}
	slices.SortFunc(got, func(a, b string) int { return strings.Compare(a[1:]+a, b[1:]+b) })
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

// The first position of a range has a head checksum, although the range starts in the middle of the file.
func TestRangeHeadChecksum(t *testing.T) {
	path := taptest.WriteFile(t, t.TempDir(), "f", "0\nhead\n1\n2\n")
	tp := &rangesTap{path: path, rangeBytes: 4}
	const second = "[4-8)" // The head checksum is that of the first position.
	r, err := tp.Open(t.Context(), path+second, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	out, at, err := r.Next(t.Context())
	if string(out.Body) != "1" || err != nil {
		t.Fatalf("%q, %v", out.Body, err)
	}
	for text, same := range map[string]bool{"0\nhead\n1\n2\n3\n": true, "x\nhead\n1\n2\n": true, "0\nhead\n1\n3\n": false, "0\nhead\n1\n": false} {
		taptest.WriteFile(t, filepath.Dir(path), "f", text)
		again, err := tp.Open(t.Context(), path+second, at)
		if same && err != nil || !same && !errors.Is(err, stream.ErrReset) {
			t.Errorf("%q: error %v", text, err)
		}
		if err == nil {
			_ = again.Close()
		}
	}
}

// When a partition moves, the runner subtracts what its reader has counted. Each reader must therefore count the file
// exactly once.
func TestReaderOfARangeCountsOnce(t *testing.T) {
	tp := &rangesTap{cfg: text.Config{Shared: true}, path: taptest.WriteFile(t, t.TempDir(), "f", "1\n2\n3\n4\n"), rangeBytes: 4}
	part := taptest.Must(tp.Partitions(t.Context()))[0]
	first := taptest.Must(tp.SkipHistory(nil).Open(t.Context(), part, nil))
	defer first.Close()
	_, marks, _ := taptest.ReadAll(first)
	again := taptest.Must(tp.SkipHistory(nil).(stream.Comparer).Again(t.Context(), part, marks[0]))
	defer again.Close()
	if bodies, _, err := taptest.ReadAll(again); len(bodies) != 2 || err != nil {
		t.Errorf("the second reader has %q, and the error %v", bodies, err)
	}
	if got, want := tp.Input(part), (stream.Input{Files: 1, New: 2}); got != want {
		t.Errorf("two readers count %+v, want %+v", got, want)
	}
}
