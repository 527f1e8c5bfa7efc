package read

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/connector/file/read/readhistory"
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
		made.(*filesTap).localHistory.Dir = g.storeDir
		return made, err
	}}
	taptest.WriteFile(t, g.dir, "away/b/old", "old\n")
	for i := range 200 {
		if i%100 == 0 {
			taptest.ChangeFiles(t, g.dir, "")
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
		taptest.ChangeFiles(t, c.dir, step.change)
		if got := c.runAndTruncate(step.records, true); got != step.want {
			t.Fatalf("after %q the run reads %.80q, want %q", step.change, got, step.want)
		}
	}
	if kept, _ := filepath.Glob(c.storeDir + "/*/*"); len(kept) > 4 { // the first and the last of a pass, and two older ones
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
		taptest.ChangeFiles(t, c.dir, step[0])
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
		taptest.ChangeFiles(t, c.dir, change)
		made, _ := c.newTap()
		tp, part := made.(stream.RereadTap), c.dir+"/in/*/*"
		unread, _ := tp.Unread(t.Context(), part, c.history)
		_, err := tp.SkipHistory(c.history).Open(t.Context(), part, nil)
		if _, ok := errors.AsType[*readhistory.TruncatedError](err); !unread || !ok {
			t.Fatalf("%s: unread is %t, and the error %v", change, unread, err)
		}
		c.must(os.RemoveAll(c.dir + "/in/a"))
		taptest.ChangeFiles(t, c.dir, "write in/b/old old/")
		if got := c.runAndTruncate(-1, false); got != "old" {
			t.Errorf("%s: after the remedy the run reads %q", change, got)
		}
	}
}
