package read

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// crowded is a glob of 200 files, in/a/000 and so on. away/b/old is older than they are. The log keeps few entries of its ledger.
type crowded struct {
	runs
	dir, shelf string
}

func newCrowded(t *testing.T, shelf string) *crowded {
	c := &crowded{dir: t.TempDir(), shelf: shelf}
	c.runs = runs{t: t, make: func() (stream.Tap, error) {
		made, err := NewGlobTap([]string{c.dir + "/in/*/*"}, text.Config{})
		made.(*filesTap).shelf.dir = c.shelf
		return made, err
	}}
	taptest.WriteFile(t, c.dir, "away/b/old", "old\n")
	for i := range 200 {
		if i%100 == 0 {
			changeFiles(t, c.dir, "")
		}
		taptest.WriteFile(t, c.dir, fmt.Sprintf("in/a/%03d", (i+100)%200), fmt.Sprintln((i+100)%200))
	}
	return c
}

// read is a run, after which the log cuts the ledger.
func (c *crowded) read(records int, killed bool) string {
	c.t.Helper()
	lines := c.run(records, killed)
	c.ledger = c.ledger[:min(len(c.ledger), 300)]
	return strings.Join(lines, " ")
}

func TestShelfMakesACutLedgerExact(t *testing.T) {
	t.Parallel()
	c := newCrowded(t, t.TempDir())
	c.read(-1, false)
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
		if got := c.read(step.records, true); got != step.want {
			t.Fatalf("after %q the run reads %.80q, want %q", step.change, got, step.want)
		}
	}
	if kept, _ := filepath.Glob(c.shelf + "/*/*"); len(kept) > shelfSpare+2 {
		t.Errorf("%d ledgers are on disk", len(kept))
	}
}

// A node without the whole ledger goes on if the old files are the same, also within a generation, and has the whole ledger then.
func TestCutLedgerOnAnotherNode(t *testing.T) {
	t.Parallel()
	c := newCrowded(t, "")
	lines := strings.Fields(c.read(150, false) + " " + c.read(-1, false))
	if len(lines) != 200 || lines[199] != "199" {
		t.Fatalf("two runs read %d lines", len(lines))
	}
	c.shelf = t.TempDir()
	for _, step := range [][2]string{{"", ""}, {"write in/a/new new/", "new"}, {"append in/a/100 more/;rename away/b in/b", "more old"}} {
		changeFiles(t, c.dir, step[0])
		if got := c.read(-1, false); got != step[1] {
			t.Fatalf("after %q the run reads %.80q, want %q", step[0], got, step[1])
		}
	}
}

// Where it cannot be told what was read the run fails, and the remedy works.
func TestCutLedgerPassesOverNothing(t *testing.T) {
	t.Parallel()
	for _, change := range []string{"rename away/b in/b", "append in/a/100 more/"} {
		c := newCrowded(t, "")
		c.read(-1, false)
		changeFiles(t, c.dir, change)
		made, _ := c.make()
		tp, part := made.(stream.RereadTap), c.dir+"/in/*/*"
		unread, _ := tp.Unread(t.Context(), part, c.ledger)
		_, err := tp.Beyond(c.ledger).Open(t.Context(), part, nil)
		if _, ok := errors.AsType[*forgottenError](err); !unread || !ok {
			t.Fatalf("%s: unread is %t, and the error %v", change, unread, err)
		}
		c.must(os.RemoveAll(c.dir + "/in/a"))
		changeFiles(t, c.dir, "write in/b/old old/")
		if got := c.read(-1, false); got != "old" {
			t.Errorf("%s: after the remedy the run reads %q", change, got)
		}
	}
}

// Wherever a ledger is cut behind its head, it knows the files that it has lost, and no others.
func TestLedgerCutShort(t *testing.T) {
	l := ledger{files: make(map[uint64]entry)}
	var files []found
	for i := range uint64(20) {
		files = append(files, found{stamp: stamp{i, 1e18 + int64(i/2*i)*1e6, 1}, regular: true})
		l.files[i] = files[i].entry(int64(i)<<20, 0)
	}
	whole, stranger := l.encode(), found{stamp: stamp{99, 1e17, 1}, regular: true}
	for n := 40; n < len(whole); n++ {
		cut, err := parseLedger(whole[:n])
		if err != nil {
			t.Fatal(err)
		}
		lost, err := cut.cutOff("", files, "")
		if _, refused := cut.cutOff("", append(files, stranger), ""); err != nil || len(lost)+len(cut.files) != len(files) || refused == nil {
			t.Fatalf("%d of %d bytes: %d entries and %d lost ones, %v; with another old file: %v", n, len(whole), len(cut.files), len(lost), err, refused)
		}
	}
}
