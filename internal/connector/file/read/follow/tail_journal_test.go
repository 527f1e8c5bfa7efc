package follow

import (
	"maps"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"weir/internal/base/glob"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
)

// The journal drops acked records. Resuming from an earlier checkpoint still gives the later records the same numbers.
func TestJournalIsBounded(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		n := newFakeFollowNode(t, "*.log", text.Config{Block: true, LedgerDir: t.TempDir()})
		n.runScript("write a.log first/;start;settle")
		early := *n
		taptest.WriteFile(t, n.dir, "b.log", strings.Repeat(strings.Repeat("x", 64<<10-1)+"\n", 3*journalSegmentBytes>>16))
		n.runScript("settle;hold;append a.log last/;settle;crash")
		if kept := glob.FindIn(n.cfg.LedgerDir, "*/*.unacked"); len(kept) != 1 {
			t.Errorf("the journal has the segments %q", kept)
		}
		lines := len(n.lines)
		n.ackedPosition, n.acked = early.ackedPosition, early.acked
		n.history = early.history
		n.runScript("start;settle")
		if len(n.lines) != lines || n.duplicates != 1 {
			t.Errorf("%d lines became %d, and %d records were repeated", lines, len(n.lines), n.duplicates)
		}
	})
}

func TestDamagedJournalLosesNothing(t *testing.T) {
	tier.Slow(t)
	for cut := range int64(12) {
		synctest.Test(t, func(t *testing.T) {
			n := newFakeFollowNode(t, "*.log", text.Config{LedgerDir: t.TempDir()})
			n.runScript("write a.log a1/;start;wait;hold;append a.log a2/;wait;write b.log b1/;wait;crash")
			path := glob.FindIn(n.cfg.LedgerDir, "*/*.unacked")[0]
			if err := os.Truncate(path, taptest.Must(os.Stat(path)).Size()*cut/12); err != nil {
				t.Fatal(err)
			}
			n.lines = n.lines[:1] // The sink has lost the other lines, but a new record with one of their IDs still fails the test.
			n.keepDuplicates = true
			n.runScript("append a.log a3/;start;settle")
			n.expectLines("a1 a2 a3 b1")
		})
	}
}

func FuzzFollowedState(f *testing.F) {
	entry := (&FileOffset{Position: filepos.Position{Offset: 5, Inode: 7}, birthTime: -1}).Append(nil)
	f.Add(OffsetStore{format: FormatGlob, entries: map[string]string{"a": string(entry)}}.encode())
	f.Add(OffsetStore{format: FormatFileAcked, entries: map[string]string{keySingleFile: string(entry)}}.encode())
	f.Add(journalRecord{body: entry, changes: keyValueList("\x01a\x01b")}.appendTo(nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		b := decodeOffsetStore(data)
		for _, r := range decodeJournalRecords(nil, data) {
			b.apply(r.changes)
		}
		if b.format == FormatGlob && !maps.Equal(decodeOffsetStore(b.encode()).entries, b.entries) {
			t.Errorf("a ledger changes the entries %q", b.entries)
		}
		for _, entry := range b.entries {
			if m, _ := decodeFileOffset(entry); m.Offset < 0 || m.prefixChecksum.End < 0 {
				t.Errorf("a bookmark is %+v", m)
			}
		}
		if frames := decodeFrames(data); len(frames)*frameHeaderBytes > len(data) {
			t.Errorf("%d frames in %d bytes", len(frames), len(data))
		}
	})
}
