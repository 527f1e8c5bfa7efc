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

// placed returns the lines from to to of a file, each of which says where it is as stream.HeaderAt does.
func placed(name string, from, to int) string {
	var b strings.Builder
	for i := from; i <= to; i++ {
		fmt.Fprintln(&b, strings.TrimSpace(fmt.Sprint(i, " ", name)))
	}
	return b.String()
}

// numbered reads n records of placed lines, or all for -1. It checks the header of each that has one, and counts the others.
func numbered(t *testing.T, r stream.Reader, n int) (marks []stream.Position, without int) {
	t.Helper()
	for ; n != 0; n-- {
		out, at, err := r.Next(t.Context())
		if err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		marks = append(marks, bytes.Clone(at))
		header, has := out.Header[stream.HeaderAt]
		if !has {
			without++
			continue
		}
		var first int
		_, _ = fmt.Sscan(header, &first)
		_, name, _ := strings.Cut(header, " ")
		if want := placed(name, first, first+bytes.Count(out.Body, []byte("\n"))); string(out.Body)+"\n" != want {
			t.Fatalf("the header is %q, and the record %.30q…", header, out.Body)
		}
	}
	if len(marks) == 0 {
		t.Fatal("there is no record")
	}
	return marks, without
}

// placedFiles makes a working directory with files of placed lines.
func placedFiles(t *testing.T) string {
	dir := t.TempDir()
	t.Chdir(dir)
	dir = taptest.Must(os.Getwd())
	taptest.WriteFile(t, dir, "a", strings.TrimSuffix(placed("a", 1, 3000), "\n"))
	taptest.WriteFile(t, dir, "b", "")
	taptest.WriteFile(t, dir, "c.gz", taptest.Compress(t, ".gz", placed("c.gz", 1, 3000)))
	taptest.WriteFile(t, dir, "d", placed("d", 1, 2))
	taptest.WriteFile(t, dir, "e", placed("e", 1, 2000))
	return dir
}

func TestNumbersFromAnyMark(t *testing.T) {
	dir := placedFiles(t)
	tp := taptest.Must(NewGlobTap([]string{dir + "/*"}, text.Config{Block: true, Numbered: true, Origin: &text.Origin{}}))
	for _, tp := range []stream.Tap{tp, tp.(stream.RereadTap).Beyond(nil)} {
		marks, without := numbered(t, taptest.Must(taptest.Open(t, tp, nil)), -1)
		for i := range len(marks) - 1 {
			again, more := numbered(t, taptest.Must(taptest.Open(t, tp, marks[i])), -1)
			if without += more; without > 0 || len(again) != len(marks)-1-i {
				t.Fatalf("from mark %d of %d: %d records, %d without a number", i, len(marks), len(again), without)
			}
		}
	}
}

func TestNumbersOfAppendedLines(t *testing.T) {
	dir := placedFiles(t)
	tp := taptest.Must(NewGlobTap([]string{dir + "/[de]"}, text.Config{Block: true, Numbered: true})).(stream.RereadTap)
	r := taptest.Must(taptest.Open(t, tp.Beyond(nil), nil))
	marks, _ := numbered(t, r, -1)
	ledger := taptest.Must(r.(stream.LedgerReader).Ledger(t.Context(), marks[len(marks)-1], true))
	taptest.WriteFile(t, dir, "d", placed("d", 1, 5))
	taptest.WriteFile(t, dir, "e", placed("e", 1, 2001))
	if marks, without := numbered(t, taptest.Must(taptest.Open(t, tp.Beyond(ledger), nil)), -1); len(marks) != 2 || without > 0 {
		t.Errorf("%d records, %d without a number; want one of each file", len(marks), without)
	}
}

// A run that began without numbers keeps its blocks. Those with lines of two files have no number.
func TestNumbersKeepTheCuts(t *testing.T) {
	patterns := []string{placedFiles(t) + "/*"}
	_, want, err := taptest.ReadAll(taptest.Must(taptest.Open(t, taptest.Must(NewGlobTap(patterns, text.Config{Block: true})), nil)))
	if err != nil {
		t.Fatal(err)
	}
	got, without := numbered(t, taptest.Must(taptest.Open(t, taptest.Must(NewGlobTap(patterns, text.Config{Block: true, Numbered: true, Workers: 1})), want[0])), -1)
	if fmt.Sprint(got) != fmt.Sprint(want[1:]) || without != 2 {
		t.Errorf("%d records, %d without a number; want %d and 2, at the same positions", len(got), without, len(want)-1)
	}
}

func TestNumbersOfOtherTaps(t *testing.T) {
	dir := placedFiles(t)
	cfg, content := text.Config{Block: true, Numbered: true}, placed("", 1, 2000)
	prints := func(_ context.Context, stdout *os.File, _ func() bool) error {
		_, err := stdout.WriteString(content)
		return err
	}
	follow := taptest.Must(NewFollowTap(dir+"/e", text.Config{Numbered: true}))
	ranges := taptest.Must(NewFileTap(dir+"/e", text.Config{Block: true, Numbered: true, Shared: true})).(*rangesTap)
	ranges.each = 6 << 10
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
		if marks, without := numbered(t, tc.r, tc.n); tc.numbers && without > 0 || !tc.numbers && without < len(marks) {
			t.Errorf("%s: %d of %d records have no number", name, without, len(marks))
		}
	}
}
