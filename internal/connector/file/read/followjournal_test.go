package read

import (
	"errors"
	"maps"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/glob"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

func TestFollowedBlocksAreRepeatedAfterACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		path := taptest.WriteFile(t, dir, "log", "1\n")
		tap := taptest.Must(NewFollowTap(path, text.Config{Block: true, RecordMax: 10, LedgerDir: t.TempDir()})).(tailsTap)
		read := func(tap stream.Tap, at stream.Position) haul { return drain(t, taptest.Must(taptest.Open(t, tap, at))) }
		for i, change := range []string{"append log 2/3/", "append log 4/", "rename log log.1;write log 5/6/"} {
			time.AfterFunc(time.Duration(i+1)*1010*time.Millisecond, func() { changeFiles(t, dir, change) })
		}
		const blocks = "1 2\n3 4 5\n6"
		all := read(tap, nil).want(t, blocks)
		changeFiles(t, dir, "append log 7/")
		again := drain(t, taptest.Must(tap.Again(t.Context(), path, all.marks[0]))).want(t, blocks)
		for i, at := range all.marks[:len(all.marks)-1] {
			read(tap, at).want(t, strings.Join(all.bodies[i+1:], " "))
		}
		changeFiles(t, dir, "write log 5/x/")
		read(tap, all.marks[2]).want(t, "5\n6")
		changeFiles(t, dir, "write log 5/6/7/")
		read(tap.Beyond(again.ledger), nil).want(t, "7")
		if _, err := taptest.Open(t, tap, all.marks[2]); !errors.Is(err, stream.ErrReset) {
			t.Errorf("the journal of an earlier generation is still there: %v", err)
		}
	})
}

// The journal drops what is acked. A checkpoint from before that still gives the later records their numbers.
func TestJournalIsBounded(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		n := newTailNode(t, "*.log", text.Config{Block: true, LedgerDir: t.TempDir()})
		n.do("write a.log first/;start;settle")
		early := *n
		taptest.WriteFile(t, n.dir, "b.log", strings.Repeat(strings.Repeat("x", 64<<10-1)+"\n", 3*segmentBytes>>16))
		n.do("settle;hold;append a.log last/;settle;crash")
		if kept := glob.FindIn(n.cfg.LedgerDir, "*/*.unacked"); len(kept) != 1 {
			t.Errorf("the journal has the segments %q", kept)
		}
		lines := len(n.lines)
		n.at, n.acked = early.at, early.acked
		n.ledger = early.ledger
		n.do("start;settle")
		if len(n.lines) != lines || n.repeated != 1 {
			t.Errorf("%d lines became %d, and %d records were repeated", lines, len(n.lines), n.repeated)
		}
	})
}

func TestDamagedJournalLosesNothing(t *testing.T) {
	tier.Slow(t)
	for cut := range int64(12) {
		synctest.Test(t, func(t *testing.T) {
			n := newTailNode(t, "*.log", text.Config{LedgerDir: t.TempDir()})
			n.do("write a.log a1/;start;wait;hold;append a.log a2/;wait;write b.log b1/;wait;crash")
			path := glob.FindIn(n.cfg.LedgerDir, "*/*.unacked")[0]
			if err := os.Truncate(path, taptest.Must(os.Stat(path)).Size()*cut/12); err != nil {
				t.Fatal(err)
			}
			n.lines = n.lines[:1] // The sink has lost the others, but a new record with one of their IDs would fail the test.
			n.keepsRepeats = true
			n.do("append a.log a3/;start;settle")
			n.want("a1 a2 a3 b1")
		})
	}
}

func FuzzFollowedState(f *testing.F) {
	entry := (&bookmark{place: place{offset: 5, inode: 7}, birth: -1}).append(nil)
	f.Add(book{kind: ledgerGlob, entries: map[string]string{"a": string(entry)}}.ledger())
	f.Add(book{kind: ledgerBehind, entries: map[string]string{keyOnly: string(entry)}}.ledger())
	f.Add(journaled{body: entry, changes: pairs("\x01a\x01b")}.append(nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		b := parseBook(data)
		for _, r := range parseRecords(nil, data) {
			b.apply(r.changes)
		}
		if b.kind == ledgerGlob && !maps.Equal(parseBook(b.ledger()).entries, b.entries) {
			t.Errorf("a ledger changes the entries %q", b.entries)
		}
		for _, entry := range b.entries {
			if m, _ := parseBookmark(entry); m.offset < 0 || m.start.end < 0 {
				t.Errorf("a bookmark is %+v", m)
			}
		}
		if frames := parseFrames(data); len(frames)*frameHeadBytes > len(data) {
			t.Errorf("%d frames in %d bytes", len(frames), len(data))
		}
	})
}
