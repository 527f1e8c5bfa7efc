package s3

import (
	"bytes"
	"testing"
)

// Parts of an encoded stream.Seen: one generation with the low-water mark 5, and its pages, which have one record each.
const (
	seenGeneration = "\x00\x00\x00\x00\x00\x00\x00\x07" + "\x05"
	seenIDs        = "\x00\x00\x00\x00\x00\x00\x00\x01" + "\x00" + "\x00\x00\x00\x00\x00\x00\x00\x20" + "body"
	seenResults    = "rslt\x00\x00\x00\x01" + "\x00" + "\x00\x00\x00\x00\x00\x00\x00\x20" + "root"
	seenBoth       = "\x01\x00\x00\x00\x34" + seenGeneration + "\x02" + seenResults + seenIDs
)

func TestStripResultPages(t *testing.T) {
	const want = "\x01\x00\x00\x00\x1f" + seenGeneration + "\x01" + seenIDs
	if got := stripResultPages([]byte(seenBoth)); string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzWithoutResults(f *testing.F) {
	f.Add([]byte(seenBoth))
	f.Add([]byte(seenBoth[:30]))
	f.Fuzz(func(t *testing.T, seen []byte) {
		once := stripResultPages(seen)
		if twice := stripResultPages(once); len(once) > len(seen) || !bytes.Equal(once, twice) {
			t.Errorf("%q becomes %q, and then %q", seen, once, twice)
		}
	})
}
