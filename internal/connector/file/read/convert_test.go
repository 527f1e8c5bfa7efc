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

// A run stops between overlapping events, and the files change. The next one repeats no line of the first event.
func TestOverlappingEventsAfterReset(t *testing.T) {
	dir := t.TempDir()
	taptest.Write(t, dir, "b", "1 stdout P a\n2 stderr F b\n3 stdout F c\n")
	gone := taptest.Write(t, dir, "c", "4 stdout F d\n")
	r := runs{t: t, make: func() (stream.Tap, error) {
		return Glob([]string{dir + "/*"}, text.Config{Events: &text.Events{Format: "cri"}})
	}}
	got := r.run(1, true)
	taptest.Write(t, dir, "a", "\n")
	r.must(os.Remove(gone))
	got = append(got, r.run(-1, false)...)
	want := []string{`{"time":"1","stream":"stdout","message":"ac"}`, `{"time":"2","stream":"stderr","message":"b"}`}
	if !slices.Equal(got, want) || r.resets != 1 {
		t.Errorf("%s after %d resets", got, r.resets)
	}
}

// No range of an object cuts a document or an event.
func TestConvertedObjectsAreNotSplit(t *testing.T) {
	long := strings.Repeat("1", 2*headBytesMin)
	for want, cfg := range map[string]text.Config{
		"[" + long + ",2]":                 {JSON: true},
		long + " 2":                        {JSONPath: ".[]"},
		`{"message":"[` + long + `,\n2]"}`: {Events: &text.Events{Continue: "^2"}},
	} {
		cfg.Shared = true
		tap := (&shop{texts: map[string]string{"a": "[" + long + ",\n2]\n"}}).tap(cfg, "*")
		tap.objects.each = 100
		var got []string
		for _, partition := range taptest.Must(tap.Partitions(t.Context())) {
			got = append(got, haulOf(t, tap, partition, nil).bodies...)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%.20q, want %.20q", got, want)
		}
	}
}
