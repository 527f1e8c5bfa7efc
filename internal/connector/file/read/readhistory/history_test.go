package readhistory

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
)

// Wherever a history is truncated after its header, it identifies exactly the files whose entries it has lost.
func TestHistoryTruncatedAtAnyLength(t *testing.T) {
	l := History{Files: make(map[uint64]filepos.Entry)}
	var files []filelist.File
	for i := range uint64(20) {
		files = append(files, filelist.File{Fingerprint: filepos.Fingerprint{PathHash: i, Ctime: 1e18 + int64(i/2*i)*1e6, StatHash: 1}, IsRegular: true})
		l.Files[i] = files[i].NewEntry(int64(i)<<20, 0)
	}
	whole, stranger := l.Encode(), filelist.File{Fingerprint: filepos.Fingerprint{PathHash: 99, Ctime: 1e17, StatHash: 1}, IsRegular: true}
	for n := 40; n < len(whole); n++ {
		cut, err := Decode(whole[:n])
		if err != nil {
			t.Fatal(err)
		}
		lost, err := cut.FindFilesWithLostEntries("", files, "")
		if _, refused := cut.FindFilesWithLostEntries("", append(files, stranger), ""); err != nil || len(lost)+len(cut.Files) != len(files) || refused == nil {
			t.Fatalf("%d of %d bytes: %d entries and %d lost ones, %v; with another old file: %v", n, len(whole), len(cut.Files), len(lost), err, refused)
		}
	}
}

// A history in the separate file of an earlier release grows in a delta.File, through compactions. A new process finds the history that a pass
// started with, even if several later ones have not reached the Raft log.
func TestLargeHistoriesAreStoredAsChanges(t *testing.T) {
	dir, rnd := t.TempDir(), rand.New(rand.NewPCG(1, 1))
	history := History{Files: make(map[uint64]filepos.Entry)}
	var committed []byte
	for pass := range 30 {
		for len(history.Files) < 1150+20*pass {
			fp := filepos.Fingerprint{PathHash: rnd.Uint64(), Ctime: int64(len(history.Files)), StatHash: rnd.Uint32()}
			history.Files[fp.PathHash] = filepos.Entry{Fingerprint: fp, Size: 5}
		}
		updated := history.Encode()
		store := &LocalStore{Dir: dir}
		if id, _ := historyID(updated); pass == 0 {
			path := store.legacyPath("p", id)
			if err := errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.WriteFile(path, updated, 0o600)); err != nil {
				t.Fatal(err)
			}
		} else if err := store.Save("p", committed, updated); err != nil {
			t.Fatal(err)
		}
		if pass%12 == 0 {
			committed = updated
		}
		for _, want := range [][]byte{committed, updated} {
			if got := (&LocalStore{Dir: dir}).Restore("p", want[:100]); !bytes.Equal(got, want) {
				t.Fatalf("pass %d: restored %d bytes, want %d", pass, len(got), len(want))
			}
		}
	}
	if files, _ := filepath.Glob(dir + "/*"); len(files) != 1 {
		t.Errorf("got the files %q, want only one", files)
	}
}
