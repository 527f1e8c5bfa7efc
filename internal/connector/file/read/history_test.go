package read

import (
	"bytes"
	"math/rand/v2"
	"path/filepath"
	"testing"
)

// Wherever a history is truncated after its header, it identifies exactly the files whose entries it has lost.
func TestHistoryTruncatedAtAnyLength(t *testing.T) {
	l := History{files: make(map[uint64]Entry)}
	var files []File
	for i := range uint64(20) {
		files = append(files, File{Fingerprint: Fingerprint{i, 1e18 + int64(i/2*i)*1e6, 1}, isRegular: true})
		l.files[i] = files[i].newEntry(int64(i)<<20, 0)
	}
	whole, stranger := l.encode(), File{Fingerprint: Fingerprint{99, 1e17, 1}, isRegular: true}
	for n := 40; n < len(whole); n++ {
		cut, err := decodeHistory(whole[:n])
		if err != nil {
			t.Fatal(err)
		}
		lost, err := cut.findFilesWithLostEntries("", files, "")
		if _, refused := cut.findFilesWithLostEntries("", append(files, stranger), ""); err != nil || len(lost)+len(cut.files) != len(files) || refused == nil {
			t.Fatalf("%d of %d bytes: %d entries and %d lost ones, %v; with another old file: %v", n, len(whole), len(cut.files), len(lost), err, refused)
		}
	}
}

// A history grows from a separate file into a delta.File, through compactions. A new process finds the history that a pass
// started with, even if several later ones have not reached the Raft log.
func TestLargeHistoriesAreStoredAsChanges(t *testing.T) {
	dir, rnd := t.TempDir(), rand.New(rand.NewPCG(1, 1))
	history := History{files: make(map[uint64]Entry)}
	var committed []byte
	for pass := range 30 {
		for len(history.files) < 1150+20*pass {
			fp := Fingerprint{rnd.Uint64(), int64(len(history.files)), rnd.Uint32()}
			history.files[fp.pathHash] = Entry{Fingerprint: fp, size: 5}
		}
		updated := history.encode()
		if err := (&LocalStore{dir: dir}).save("p", committed, updated); err != nil {
			t.Fatal(err)
		}
		if pass%12 == 0 {
			committed = updated
		}
		for _, want := range [][]byte{committed, updated} {
			if got := (&LocalStore{dir: dir}).restore("p", want[:100]); !bytes.Equal(got, want) {
				t.Fatalf("pass %d: restored %d bytes, want %d", pass, len(got), len(want))
			}
		}
	}
	if files, _ := filepath.Glob(dir + "/*"); len(files) != 1 {
		t.Errorf("got the files %q, want only one", files)
	}
}
