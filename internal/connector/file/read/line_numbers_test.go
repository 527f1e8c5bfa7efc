package read

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"weir/internal/connector/program"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// selfLocatingLines returns the given range of lines of a file. Each line states its own location, in the format of
// stream.HeaderAt.
func selfLocatingLines(name string, from, to int) string {
	var b strings.Builder
	for i := from; i <= to; i++ {
		fmt.Fprintln(&b, strings.TrimSpace(fmt.Sprint(i, " ", name)))
	}
	return b.String()
}

// readAndCheckLineNumbers reads n records of self-locating lines, or all if n is -1. It checks the location header of
// each record that has one, and counts the others.
func readAndCheckLineNumbers(t *testing.T, r stream.Reader, n int) (positions []stream.Position, unnumbered int) {
	t.Helper()
	for ; n != 0; n-- {
		out, at, err := r.Next(t.Context())
		if err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		positions = append(positions, bytes.Clone(at))
		header, has := out.Header[stream.HeaderAt]
		if !has {
			unnumbered++
			continue
		}
		var first int
		_, _ = fmt.Sscan(header, &first)
		_, name, _ := strings.Cut(header, " ")
		if want := selfLocatingLines(name, first, first+bytes.Count(out.Body, []byte("\n"))); string(out.Body)+"\n" != want {
			t.Fatalf("the header is %q, and the record %.30q…", header, out.Body)
		}
	}
	if len(positions) == 0 {
		t.Fatal("there is no record")
	}
	return positions, unnumbered
}

// writeSelfLocatingFiles creates a working directory with files of self-locating lines.
func writeSelfLocatingFiles(t *testing.T) string {
	dir := t.TempDir()
	t.Chdir(dir)
	dir = taptest.Must(os.Getwd())
	taptest.WriteFile(t, dir, "a", strings.TrimSuffix(selfLocatingLines("a", 1, 3000), "\n"))
	taptest.WriteFile(t, dir, "b", "")
	taptest.WriteFile(t, dir, "c.gz", taptest.Compress(t, ".gz", selfLocatingLines("c.gz", 1, 3000)))
	taptest.WriteFile(t, dir, "d", selfLocatingLines("d", 1, 2))
	taptest.WriteFile(t, dir, "e", selfLocatingLines("e", 1, 2000))
	return dir
}

func TestLineNumbersFromAnyPosition(t *testing.T) {
	dir := writeSelfLocatingFiles(t)
	tp := taptest.Must(NewGlobTap([]string{dir + "/*"}, text.Config{Block: true, Numbered: true, Origin: &text.Origin{}}))
	for _, tp := range []stream.Tap{tp, tp.(stream.RereadTap).SkipHistory(nil)} {
		marks, without := readAndCheckLineNumbers(t, taptest.Must(taptest.Open(t, tp, nil)), -1)
		for i := range len(marks) - 1 {
			again, more := readAndCheckLineNumbers(t, taptest.Must(taptest.Open(t, tp, marks[i])), -1)
			if without += more; without > 0 || len(again) != len(marks)-1-i {
				t.Fatalf("from mark %d of %d: %d records, %d without a number", i, len(marks), len(again), without)
			}
		}
	}
}

func TestLineNumbersOfAppendedLines(t *testing.T) {
	dir := writeSelfLocatingFiles(t)
	tp := taptest.Must(NewGlobTap([]string{dir + "/[de]"}, text.Config{Block: true, Numbered: true})).(stream.RereadTap)
	r := taptest.Must(taptest.Open(t, tp.SkipHistory(nil), nil))
	marks, _ := readAndCheckLineNumbers(t, r, -1)
	ledger := taptest.Must(r.(stream.HistoryReader).ReadHistory(t.Context(), marks[len(marks)-1], true))
	taptest.WriteFile(t, dir, "d", selfLocatingLines("d", 1, 5))
	taptest.WriteFile(t, dir, "e", selfLocatingLines("e", 1, 2001))
	if marks, without := readAndCheckLineNumbers(t, taptest.Must(taptest.Open(t, tp.SkipHistory(ledger), nil)), -1); len(marks) != 2 || without > 0 {
		t.Errorf("%d records, %d without a number; want one of each file", len(marks), without)
	}
}

// A run that started without line numbers keeps its blocks. Blocks with lines from two files get no number.
func TestLineNumbersKeepBlockBoundaries(t *testing.T) {
	patterns := []string{writeSelfLocatingFiles(t) + "/*"}
	_, want, err := taptest.ReadAll(taptest.Must(taptest.Open(t, taptest.Must(NewGlobTap(patterns, text.Config{Block: true})), nil)))
	if err != nil {
		t.Fatal(err)
	}
	got, without := readAndCheckLineNumbers(t, taptest.Must(taptest.Open(t, taptest.Must(NewGlobTap(patterns, text.Config{Block: true, Numbered: true, Workers: 1})), want[0])), -1)
	if fmt.Sprint(got) != fmt.Sprint(want[1:]) || without != 2 {
		t.Errorf("%d records, %d without a number; want %d and 2, at the same positions", len(got), without, len(want)-1)
	}
}

func TestLineNumbersOfOtherTaps(t *testing.T) {
	dir := writeSelfLocatingFiles(t)
	cfg, content := text.Config{Block: true, Numbered: true}, selfLocatingLines("", 1, 2000)
	prints := func(_ context.Context, stdout *os.File, _ func() bool) error {
		_, err := stdout.WriteString(content)
		return err
	}
	follow := taptest.Must(NewFollowTap(dir+"/e", text.Config{Numbered: true}))
	ranges := taptest.Must(NewFileTap(dir+"/e", text.Config{Block: true, Numbered: true, Shared: true})).(*rangesTap)
	ranges.rangeBytes = 6 << 10
	parts := taptest.Must(ranges.Partitions(t.Context()))
	for name, tc := range map[string]struct {
		r       stream.Reader
		n       int
		numbers bool
	}{
		"stdin":       {openStdin(t, strings.NewReader(content), cfg), -1, true},
		"program":     {taptest.Must(taptest.Open(t, taptest.Must(program.NewTap("p", prints, cfg)), nil)), -1, true},
		"follow":      {taptest.Must(taptest.Open(t, follow, taptest.PositionAfter(t, follow, 700))), 1300, true},
		"first range": {taptest.Must(ranges.Open(t.Context(), parts[0], nil)), -1, true},
		"later range": {taptest.Must(ranges.Open(t.Context(), parts[1], nil)), -1, false},
	} {
		if marks, without := readAndCheckLineNumbers(t, tc.r, tc.n); tc.numbers && without > 0 || !tc.numbers && without < len(marks) {
			t.Errorf("%s: %d of %d records have no number", name, without, len(marks))
		}
	}
}
