package read

import (
	"os"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// A run stops between overlapping events, and the files change. The next run must not repeat a line of the first event.
func TestOverlappingEventsAfterReset(t *testing.T) {
	dir := t.TempDir()
	taptest.WriteFile(t, dir, "b", "1 stdout P a\n2 stderr F b\n3 stdout F c\n")
	gone := taptest.WriteFile(t, dir, "c", "4 stdout F d\n")
	r := fakeRunner{t: t, newTap: func() (stream.Tap, error) {
		return NewGlobTap([]string{dir + "/*"}, text.Config{Events: &text.Events{Format: "cri"}})
	}}
	got := r.run(1, true)
	taptest.WriteFile(t, dir, "a", "\n")
	r.must(os.Remove(gone))
	got = append(got, r.run(-1, false)...)
	want := []string{`{"time":"1","stream":"stdout","message":"ac"}`, `{"time":"2","stream":"stderr","message":"b"}`}
	if !slices.Equal(got, want) || r.resets != 1 {
		t.Errorf("%s after %d resets", got, r.resets)
	}
}

// An object that is converted to documents or events is not split into ranges, which could end within one.
func TestConvertedObjectsAreNotSplit(t *testing.T) {
	long := strings.Repeat("1", 2*minObjectHeadBytes)
	for want, cfg := range map[string]text.Config{
		"[" + long + ",2]":                 {JSON: true},
		long + " 2":                        {JSONPath: ".[]"},
		`{"message":"[` + long + `,\n2]"}`: {Events: &text.Events{Continue: "^2"}},
	} {
		cfg.Shared = true
		tap := (&memoryStore{texts: map[string]string{"a": "[" + long + ",\n2]\n"}}).newTap(cfg, "*")
		tap.Objects.RangeBytes = 100
		var got []string
		for _, partition := range taptest.Must(tap.Partitions(t.Context())) {
			got = append(got, readPartition(t, tap, partition, nil).bodies...)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%.20q, want %.20q", got, want)
		}
	}
}

// The first run does not split JSON documents, like 0.3.0. Later runs finish its file by lines, but split a new file.
func TestFileStartedWithoutJSONSplitting(t *testing.T) {
	for _, tc := range []struct {
		acked        int
		change, want string
	}{
		{1, "write b {}{}/", "[3][4] [5][6] {} {}"},
		{2, "", "[5][6]"},
		{2, "append a [7]/", "[5][6] [7]"},
		{-1, "append a [7]/[8]/", "[7] [8]"},
		{-1, "write a [1][2]/[3][4]/[5][6]/", ""},
		{-1, "rename a b", ""},
		{-1, "gzip a a.gz", ""},
		{-1, "write a [7][8]/", "[7] [8]"},
	} {
		dir, cfg := t.TempDir(), text.Config{}
		taptest.ChangeFiles(t, dir, "write a [1][2]/[3][4]/[5][6]/")
		r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, cfg) }}
		r.run(tc.acked, true)
		cfg.JSON = true
		if tc.acked == 1 { // Without a checkpoint, the generation is read again.
			tap := taptest.Must(r.newTap()).(stream.RereadTap).SkipHistory(nil)
			r.must(taptest.Must(tap.(stream.Comparer).Again(t.Context(), dir+"/*", r.position)).Close())
		}
		rotateLogs(t, dir, tc.change)
		if got := strings.Join(append(r.run(1, true), r.run(-1, false)...), " "); got != tc.want {
			t.Errorf("%v: got %s", tc, got)
		}
	}
}

func TestParquetIsNotFollowed(t *testing.T) {
	path := taptest.WriteFile(t, t.TempDir(), "a", "PAR1\x15")
	r := taptest.Must(taptest.Must(NewFollowTap(path, text.Config{})).Open(t.Context(), path, nil))
	defer r.Close()
	if _, _, err := r.Next(t.Context()); err == nil || !strings.Contains(err.Error(), "is Parquet, so it cannot be followed") {
		t.Errorf("got %v", err)
	}
}
