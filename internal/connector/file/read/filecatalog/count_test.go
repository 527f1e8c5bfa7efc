package filecatalog

import (
	"bytes"
	"testing"
)

func FuzzCountTextLines(f *testing.F) {
	for _, text := range []string{"a\nb\nc\nd\ne\nf\ng\nh", "aaaaaaa\nbbbbbbb\n\nccccccccccc\nd\n", "a\nbbbbbbbbbbbb\n \r\n", " \na\n b\nc\n  "} {
		for split := range len(text) {
			f.Add([]byte(text), uint(split))
		}
	}
	f.Fuzz(func(t *testing.T, text []byte, split uint) {
		var want int64
		for line := range bytes.Lines(text) {
			if !IsBlank(line) {
				want++
			}
		}
		var e Entry
		split %= uint(len(text) + 1)
		e.countTextLines(text[:split])
		if e.countTextLines(text[split:]); e.TextLines != want {
			t.Errorf("%q, split at %d: got %d lines, want %d", text, split, e.TextLines, want)
		}
	})
}
