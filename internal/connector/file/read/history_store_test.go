package read

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/base/delta"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// largeGlob is a glob of 200 files, in/a/000 and so on, whose read history is too long for the Raft log. The file
// away/b/old is older than all of them.
type largeGlob struct {
	fakeRunner
	dir, storeDir string
}

func newLargeGlob(t *testing.T, storeDir string) *largeGlob {
	g := &largeGlob{dir: t.TempDir(), storeDir: storeDir}
	g.fakeRunner = fakeRunner{t: t, newTap: func() (stream.Tap, error) {
		made, err := NewGlobTap([]string{g.dir + "/in/*/*"}, text.Config{})
		made.(*filesTap).localHistory.dir = g.storeDir
		return made, err
	}}
	taptest.WriteFile(t, g.dir, "away/b/old", "old\n")
	for i := range 200 {
		if i%100 == 0 {
			changeFiles(t, g.dir, "")
		}
		taptest.WriteFile(t, g.dir, fmt.Sprintf("in/a/%03d", (i+100)%200), fmt.Sprintln((i+100)%200))
	}
	return g
}

// runAndTruncate performs one run, and then truncates the history as the Raft log would.
func (g *largeGlob) runAndTruncate(records int, killed bool) string {
	g.t.Helper()
	lines := g.run(records, killed)
	g.history = g.history[:min(len(g.history), 300)]
	return strings.Join(lines, " ")
}

func TestLocalCopyRestoresTruncatedHistory(t *testing.T) {
	t.Parallel()
	c := newLargeGlob(t, t.TempDir())
	c.runAndTruncate(-1, false)
	for _, step := range []struct {
		change  string
		records int
		want    string
	}{
		{"rename away/b in/b", -1, "old"},
		{"append in/a/100 more/;remove in/a/101;rename in/a/102 in/a/z;write in/a/103 103/", -1, "more"},
		{"write in/c/1 c1/c2/;write in/c/2 c3/", 1, "c1"},
		{"remove in/c/2;append in/a/104 again/", -1, "again c2"},
		{"write in/c/3 c4/", -1, "c4"},
		{"", -1, ""},
	} {
		changeFiles(t, c.dir, step.change)
		if got := c.runAndTruncate(step.records, true); got != step.want {
			t.Fatalf("after %q the run reads %.80q, want %q", step.change, got, step.want)
		}
	}
	if kept, _ := filepath.Glob(c.storeDir + "/*/*"); len(kept) > maxOlderHistories+2 {
		t.Errorf("%d ledgers are on disk", len(kept))
	}
}

// A node without the complete history can continue if the old files are unchanged, even within a generation. Afterwards
// it has the complete history.
func TestTruncatedHistoryOnAnotherNode(t *testing.T) {
	t.Parallel()
	c := newLargeGlob(t, "")
	lines := strings.Fields(c.runAndTruncate(150, false) + " " + c.runAndTruncate(-1, false))
	if len(lines) != 200 || lines[199] != "199" {
		t.Fatalf("two runs read %d lines", len(lines))
	}
	c.storeDir = t.TempDir()
	for _, step := range [][2]string{{"", ""}, {"write in/a/new new/", "new"}, {"append in/a/100 more/;rename away/b in/b", "more old"}} {
		changeFiles(t, c.dir, step[0])
		if got := c.runAndTruncate(-1, false); got != step[1] {
			t.Fatalf("after %q the run reads %.80q, want %q", step[0], got, step[1])
		}
	}
}

// If it is impossible to tell what was read, the run fails, and the remedy in the error message works.
func TestTruncatedHistorySkipsNoFile(t *testing.T) {
	t.Parallel()
	for _, change := range []string{"rename away/b in/b", "append in/a/100 more/"} {
		c := newLargeGlob(t, "")
		c.runAndTruncate(-1, false)
		changeFiles(t, c.dir, change)
		made, _ := c.newTap()
		tp, part := made.(stream.RereadTap), c.dir+"/in/*/*"
		unread, _ := tp.Unread(t.Context(), part, c.history)
		_, err := tp.SkipHistory(c.history).Open(t.Context(), part, nil)
		if _, ok := errors.AsType[*truncatedHistoryError](err); !unread || !ok {
			t.Fatalf("%s: unread is %t, and the error %v", change, unread, err)
		}
		c.must(os.RemoveAll(c.dir + "/in/a"))
		changeFiles(t, c.dir, "write in/b/old old/")
		if got := c.runAndTruncate(-1, false); got != "old" {
			t.Errorf("%s: after the remedy the run reads %q", change, got)
		}
	}
}

// Wherever a history is truncated after its header, it identifies exactly the files whose entries it has lost.
func TestHistoryTruncatedAtAnyLength(t *testing.T) {
	l := readHistory{files: make(map[uint64]historyEntry)}
	var files []listedFile
	for i := range uint64(20) {
		files = append(files, listedFile{fileFingerprint: fileFingerprint{i, 1e18 + int64(i/2*i)*1e6, 1}, isRegular: true})
		l.files[i] = files[i].newEntry(int64(i)<<20, 0)
	}
	whole, stranger := l.encode(), listedFile{fileFingerprint: fileFingerprint{99, 1e17, 1}, isRegular: true}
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
	history := readHistory{files: make(map[uint64]historyEntry)}
	var committed []byte
	for pass := range 30 {
		for len(history.files) < 1150+20*pass {
			fp := fileFingerprint{rnd.Uint64(), int64(len(history.files)), rnd.Uint32()}
			history.files[fp.pathHash] = historyEntry{fileFingerprint: fp, size: 5}
		}
		updated := history.encode()
		if err := (&localHistoryStore{dir: dir}).save("p", committed, updated); err != nil {
			t.Fatal(err)
		}
		if pass%12 == 0 {
			committed = updated
		}
		for _, want := range [][]byte{committed, updated} {
			if got := (&localHistoryStore{dir: dir}).restore("p", want[:100]); !bytes.Equal(got, want) {
				t.Fatalf("pass %d: restored %d bytes, want %d", pass, len(got), len(want))
			}
		}
	}
	if files, _ := filepath.Glob(dir + "/*"); len(files) != 1 {
		t.Errorf("got the files %q, want only one", files)
	}
}

func largeOffsetStore() offsetStore {
	store := offsetStore{format: formatGlob, entries: make(map[string]string)}
	for i := range 5000 {
		store.entries[fmt.Sprintf("/var/log/%d.log", i)] = fmt.Sprint(hash64(fmt.Append(nil, i)))
	}
	return store
}

// The journals of two generations share their offsets, and complete a history that the Raft log has truncated.
func TestJournalRefersToLargeOffsets(t *testing.T) {
	dir, store := t.TempDir(), largeOffsetStore()
	for range 2 {
		store.generationID++
		j := &recordJournal{dir: dir, generationID: store.generationID}
		if err := j.appendBatch(0, journalRecord{body: []byte("a")}.appendTo(nil), store.clone); err != nil {
			t.Fatal(err)
		}
		if size, _ := j.file.Seek(0, io.SeekCurrent); size > 100 || j.isWorthEmptying() {
			t.Errorf("the segment has %d bytes, or would be replaced by all offsets", size)
		}
		j.close()
		got, records := j.recover(decodeOffsetStore(store.encode()[:100]))
		if got.recordSerial != store.recordSerial || !maps.Equal(got.entries, store.entries) || len(records) != 1 {
			t.Errorf("recovered %d offsets and %d records, want %d and 1", len(got.entries), len(records), len(store.entries))
		}
	}
}

func TestNewOffsetChangesLittleOfEncodedStore(t *testing.T) {
	store := largeOffsetStore()
	before := store.encode()
	store.entries["/var/log/1.log"] = "a longer offset than the one before"
	after := store.encode()
	if got := decodeOffsetStore(after); got.truncated || !maps.Equal(got.entries, store.entries) {
		t.Errorf("decoded %d entries, want %d", len(got.entries), len(store.entries))
	}
	if patch := delta.Diff(before, after); len(patch) > len(after)/10 {
		t.Errorf("%d of %d bytes have changed", len(patch), len(after))
	}
}
