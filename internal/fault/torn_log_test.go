package fault

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// A write before a power cut survives, the next one is torn or intact, and a later one is lost.
func TestPowerCutTearsOneWriteOfTheLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	meta := metaPages * os.Getpagesize()
	filled := func(letter string) []byte { return bytes.Repeat([]byte(letter), meta+64*sectorBytes) }
	intact, torn := 0, 0
	for seed := range uint64(20) {
		d := NewDisk(seed)
		d.Cut() // a power cut before the mount has no effect
		m := d.Mount()
		for _, letter := range []string{"a", "b", "c"} {
			if err := m.Commit(path, func() error { return os.WriteFile(path, filled(letter), 0o600) }); err != nil {
				t.Fatal(err)
			}
			d.Cut()
		}
		if err := m.Unmount(); err != nil {
			t.Fatal(err)
		}
		got, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		has := func(letter string) bool { return bytes.Contains(got[meta:], []byte(letter)) }
		switch {
		case bytes.Equal(got, filled("b")):
			intact++
		case bytes.Equal(got[:meta], filled("a")[:meta]) && has("a") && has("b") && has("\x00") && !has("c"):
			torn++
		default:
			t.Errorf("seed %d: the file is neither whole nor torn in the second write", seed)
		}
	}
	if intact == 0 || torn == 0 {
		t.Errorf("%d whole and %d torn files, want some of each", intact, torn)
	}
}
