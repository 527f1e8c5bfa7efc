package upsertcheck

import (
	"bytes"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func numberedLines(from, to int) (lines []string) {
	for n := from; n <= to; n++ {
		lines = append(lines, strconv.Itoa(n))
	}
	return lines
}

func TestSampleDetectsPartialInput(t *testing.T) {
	words := strings.Fields
	for name, tt := range map[string]struct {
		runs        [][]string
		wantPartial bool
	}{
		"first run":           {[][]string{words("a b")}, false},
		"more, in any order":  {[][]string{words("a b"), words("c b a")}, false},
		"only new lines":      {[][]string{words("a b"), words("c d e")}, true},
		"a line less often":   {[][]string{words("a a b"), words("a b b")}, true},
		"the last part again": {[][]string{words("a"), words("b"), words("b c")}, true},
		"all parts":           {[][]string{words("a"), words("b"), words("a b")}, false},
		"large, and more":     {[][]string{numberedLines(1, 50_000), numberedLines(0, 200_000)}, false},
		"large, and shifted":  {[][]string{numberedLines(1, 50_000), numberedLines(500, 60_000)}, true},
	} {
		var s inputSample
		for _, run := range tt.runs {
			c := newSampleComparison(s)
			for _, line := range run {
				c.addLine([]byte(line))
			}
			s = c.finish()
		}
		if s.Part != tt.wantPartial || len(s.Counts) > maxSampleHashes {
			t.Errorf("%s: part is %v with %d hashes, want %v", name, s.Part, len(s.Counts), tt.wantPartial)
		}
	}
}

func TestFinishRunFindsStaleRows(t *testing.T) {
	rows := RowLog{Dir: t.TempDir(), Role: "out"}
	for i, run := range []struct {
		written         map[uint64]string
		completeSources map[uint64]bool
		wantStale       string
	}{
		{map[uint64]string{1: "a b", 2: "x"}, map[uint64]bool{1: true, 2: true}, ""},
		{nil, map[uint64]bool{1: false, 2: false}, ""},
		{map[uint64]string{1: "c"}, nil, ""}, // The input was partial.
		{map[uint64]string{1: "a c"}, map[uint64]bool{1: false, 2: false}, "b"},
		{nil, map[uint64]bool{1: false, 2: true}, "b x"},
		{map[uint64]string{1: "a b c"}, map[uint64]bool{1: true, 2: false}, "x"},
	} {
		var text []byte
		for source, keys := range run.written {
			for key := range strings.FieldsSeq(keys) {
				text = appendRow(text, source, []byte(key))
			}
		}
		if err := os.WriteFile(rows.path("new"), append(text, "\n1 torn"...), 0o600); err != nil {
			t.Fatal(err)
		}
		stale, err := rows.FinishRun(run.completeSources)
		slices.Sort(stale)
		if got := strings.Join(stale, " "); err != nil || got != run.wantStale {
			t.Errorf("run %d: got stale rows %q and error %v, want %q", i+1, got, err, run.wantStale)
		}
	}
}

func FuzzRows(f *testing.F) {
	f.Add([]byte("\n1 a;\nz"), []byte("user=ann;\r\n"))
	f.Fuzz(func(t *testing.T, before, key []byte) {
		key = sanitizeKey(slices.Clone(key))
		var last []byte
		err := parseRows(bytes.NewReader(appendRow(slices.Clone(before), 7, key)), func(_ uint64, key []byte) error {
			last = slices.Clone(key)
			return nil
		})
		if err == nil && !bytes.Equal(last, key) {
			t.Errorf("got key %q, want %q", last, key)
		}
	})
}
