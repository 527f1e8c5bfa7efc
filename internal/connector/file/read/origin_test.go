package read

import (
	"errors"
	"io"
	"strings"
	"testing"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// readOrigins returns the origin headers of the next n records, each as "path:line", and the position after the last
// one. It checks that all records have the host header.
func readOrigins(t *testing.T, r stream.Reader, n int) (got []string, at stream.Position) {
	t.Helper()
	for range n {
		o, m, err := r.Next(t.Context())
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if o.Header[text.HeaderHost] != "h" || len(o.Header) != 3 {
			t.Errorf("%q has the headers %v", o.Body, o.Header)
		}
		got, at = append(got, o.Header[text.HeaderPath]+":"+o.Header[text.HeaderLine]), append(at[:0], m...)
	}
	return got, at
}

func TestOriginOfFiles(t *testing.T) {
	dir := t.TempDir()
	a, b := taptest.WriteFile(t, dir, "a.txt", "one\ntwo\n\nfour\n"), taptest.WriteFile(t, dir, "b.txt", "five\nsix\n")
	packed := taptest.WriteFile(t, dir, "c.gz", taptest.Compress(t, ".gz", "seven\neight\n"))
	cfg := text.Config{Origin: &text.Origin{Host: "h"}}
	blocks := cfg
	blocks.Block = true
	for name, tt := range map[string]struct {
		tap  func() (stream.Tap, error)
		want string // file names, and where the records start
	}{
		"file":   {func() (stream.Tap, error) { return NewFileTap(a, cfg) }, "a.txt:0 a.txt:4 a.txt:8 a.txt:9"},
		"packed": {func() (stream.Tap, error) { return NewFileTap(packed, cfg) }, "c.gz:0 c.gz:6"},
		"block":  {func() (stream.Tap, error) { return NewFileTap(a, blocks) }, "a.txt:0"},
		"glob":   {func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*.txt"}, cfg) }, "a.txt:0 a.txt:4 a.txt:8 a.txt:9 b.txt:0 b.txt:5"},
		"shared": {func() (stream.Tap, error) { c := cfg; c.Shared = true; return NewFileTap(b, c) }, "b.txt:0 b.txt:5"},
		"follow": {func() (stream.Tap, error) { return NewFollowTap(b, cfg) }, "b.txt:0 b.txt:5"},
		"put": {func() (stream.Tap, error) {
			return text.Stdin(strings.NewReader("x\ny"), text.Config{Origin: &text.Origin{Host: "h", Path: dir + "/p"}})
		}, "p:0 p:2"},
	} {
		t.Run(name, func(t *testing.T) {
			tp, err := tt.tap()
			if err != nil {
				t.Fatal(err)
			}
			want := strings.Fields(tt.want)
			r, err := taptest.Open(t, tp, nil)
			if err != nil {
				t.Fatal(err)
			}
			first, at := readOrigins(t, r, 1)
			if s, ok := tp.(stream.ReplayableTap); ok && s.Replayable() { // Resuming from a position must give the same headers.
				if r, err = taptest.Open(t, tp, at); err != nil {
					t.Fatal(err)
				}
			}
			rest, _ := readOrigins(t, r, len(want)-1)
			if got := strings.ReplaceAll(strings.Join(append(first, rest...), " "), dir+"/", ""); got != tt.want {
				t.Errorf("the records are of %s, want %s", got, tt.want)
			}
		})
	}
}
