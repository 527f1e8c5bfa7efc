package postgres

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"weir/stream"
)

// readRecords reads n records, or all of them if n is negative. It returns their bodies, and the position after each.
// A gap (a record number without a record) has an empty body.
func (d *testDatabase) readRecords(ctx context.Context, r stream.Reader, n int) (bodies []string, positions []stream.Position) {
	d.Helper()
	for ; n != 0; n-- {
		out, at, err := r.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if !errors.Is(err, stream.ErrGap) {
			d.must(err)
		}
		bodies = append(bodies, string(out.Body))
		positions = append(positions, slices.Clone(at))
	}
	return bodies, positions
}

// resumeAndReadAll opens a new reader at pos and reads to the end. It leaves the reader open, as a crash would.
func (d *testDatabase) resumeAndReadAll(cfg Config, pos stream.Position) []string {
	d.Helper()
	r, err := d.newTap(cfg).Open(d.Context(), "", pos)
	d.must(err)
	d.Cleanup(func() { _ = r.Close() })
	bodies, _ := d.readRecords(d.Context(), r, -1)
	return bodies
}

// testReplayAfterCrash checks that the journal yields the same records under the same numbers after a crash, no
// matter how the table has changed.
func testReplayAfterCrash(d *testDatabase) {
	for _, block := range []bool{false, true} {
		d.exec(`DROP TABLE IF EXISTS moving; CREATE TABLE moving (n int PRIMARY KEY, v text); INSERT INTO moving SELECT generate_series(2, 20000, 2)`)
		cfg := Config{Table: "moving", Block: block, JournalDir: d.TempDir()}
		r := d.openReader(d.newTap(cfg), nil)
		sent, positions := d.readRecords(d.Context(), r, -1)
		d.exec(`DELETE FROM moving WHERE n % 7 = 0; UPDATE moving SET v = 'new' WHERE n % 5 = 0; INSERT INTO moving VALUES (999), (20001)`)
		want := append(sent, `{"n":20001,"v":null}`)
		again, err := d.newTap(cfg).(stream.Comparer).Again(d.Context(), "", positions[0])
		d.must(err)
		got, replayedPositions := d.readRecords(d.Context(), again, -1)
		if !slices.Equal(got, want) || !slices.Equal(d.resumeAndReadAll(cfg, positions[0]), want[1:]) {
			d.Fatalf("block %v: the records differ after a crash", block)
		}

		// Resume from a checkpoint that is older than the acks. The acked rows have been removed from the journal.
		again.(stream.AckedReader).Acked(replayedPositions[len(replayedPositions)-1])
		d.must(again.Close())
		d.exec(`INSERT INTO moving VALUES (20002)`)
		if !slices.Equal(d.resumeAndReadAll(cfg, positions[0]), append(make([]string, len(sent)), `{"n":20002,"v":null}`)) {
			d.Errorf("block %v: acked records are not replaced by as many gaps", block)
		}

		cfg.JournalDir = d.TempDir()
		if _, err := d.newTap(cfg).Open(d.Context(), "", positions[0]); !errors.Is(err, stream.ErrReset) {
			d.Errorf("a node without the journal continues the generation: %v", err)
		}
	}
}

// testReplayPicksUpCorrections closes a reader, as happens when a bad row stops a run. The next reader must emit the
// corrected rows, and all other records must keep their numbers.
func testReplayPicksUpCorrections(d *testDatabase) {
	for _, block := range []bool{false, true} {
		d.exec(`DROP TABLE IF EXISTS wrong; CREATE TABLE wrong (n int PRIMARY KEY, v text DEFAULT 'bad'); INSERT INTO wrong SELECT generate_series(1, 900)`)
		cfg := Config{Table: "wrong", Block: block, JournalDir: d.TempDir()}
		r := d.openReader(d.newTap(cfg), nil)
		sent, positions := d.readRecords(d.Context(), r, -1)
		d.must(r.Close())
		d.exec(`DELETE FROM wrong WHERE n = 300; UPDATE wrong SET v = 'corrected, and longer' WHERE n = 600`)
		const deleted = `{"n":300,"v":"bad"}`
		correct := strings.NewReplacer(deleted+"\n", "", deleted, "", `600,"v":"bad`, `600,"v":"corrected, and longer`)
		if strings.Join(d.resumeAndReadAll(cfg, positions[0]), "|") != correct.Replace(strings.Join(sent[1:], "|")) {
			d.Errorf("block %v: the records differ by more or less than the corrections", block)
		}
	}
}

// testAckedBlocksAreNotRefreshed closes a reader whose second block has failed and whose third was acked. The third
// must be replayed unchanged, because sinks would mistake a changed block for new rows.
func testAckedBlocksAreNotRefreshed(d *testDatabase) {
	d.exec(`CREATE TABLE partly (n int PRIMARY KEY, v text DEFAULT 'old'); INSERT INTO partly SELECT generate_series(1, 8)`)
	cfg := Config{Table: "partly", Block: true, BlockBytes: 30, JournalDir: d.TempDir()}
	r := d.openReader(d.newTap(cfg), nil)
	sent, positions := d.readRecords(d.Context(), r, -1)
	r.Done(positions[1], context.Canceled)
	r.Done(positions[2], nil)
	d.must(r.Close())
	d.exec(`UPDATE partly SET v = 'new'`)
	want := []string{strings.ReplaceAll(sent[1], "old", "new"), sent[2], strings.ReplaceAll(sent[3], "old", "new")}
	for range 2 {
		r, err := d.newTap(cfg).Open(d.Context(), "", positions[0])
		d.must(err)
		got, replayedPositions := d.readRecords(d.Context(), r, -1)
		if !slices.Equal(got, want) {
			d.Errorf("got %q, want %q", got, want)
		}
		r.Done(replayedPositions[2], nil) // Sinks have this block with its refreshed contents.
		d.must(r.Close())
	}
}

// testChangedTiesCauseReset closes a reader that has returned a reset, before the cluster has logged a new generation.
// The next reader must return the reset again, and not skip the block.
func testChangedTiesCauseReset(d *testDatabase) {
	d.exec(`CREATE TABLE tied (n int, v int); INSERT INTO tied VALUES (1, 1), (2, 1), (3, 2)`)
	cfg := Config{Table: "tied", Cursor: []string{"v"}, Block: true, JournalDir: d.TempDir()}
	r := d.openReader(d.newTap(cfg), nil)
	_, positions := d.readRecords(d.Context(), r, -1)
	d.must(r.Close())
	d.exec(`DELETE FROM tied WHERE n = 3`)
	for try := range 2 {
		r, err := d.newTap(cfg).(stream.Comparer).Again(d.Context(), "", positions[0])
		d.must(err)
		if lines, _, err := d.readLines(r, -1); !errors.Is(err, stream.ErrReset) {
			d.Errorf("try %d: got %q and %v, want a reset", try, lines, err)
		}
		d.must(r.Close())
	}
}

// testReplacedTableIsReported replaces a table during the tap's first generation. Each reader must report the
// replacement, even if it resumes from a checkpoint that is older than the acks.
func testReplacedTableIsReported(d *testDatabase) {
	const create = `DROP TABLE IF EXISTS swapped; CREATE TABLE swapped (n int PRIMARY KEY); INSERT INTO swapped SELECT generate_series(1, 300)`
	d.exec(create)
	cfg := Config{Table: "swapped", JournalDir: d.TempDir()}
	first := d.newTap(cfg).(tableTap)
	r := d.openReader(first, nil)
	_, positions := d.readRecords(d.Context(), r, initialPageRows)
	r.(stream.AckedReader).Acked(positions[initialPageRows-1])
	d.exec(create)
	d.readRecords(d.Context(), r, 1)
	d.must(r.Close())
	second := d.newTap(cfg).(tableTap)
	r, err := second.Open(d.Context(), "", positions[0])
	d.must(err)
	defer r.Close()
	d.readRecords(d.Context(), r, -1)
	if first.Replaced("") != 1 || second.Replaced("") != 1 {
		d.Errorf("the readers report %d and %d new starts, want 1 each", first.Replaced(""), second.Replaced(""))
	}
}

// FuzzPage checks that a journal page either fails to decode, or has all of its rows framed into records.
func FuzzPage(f *testing.F) {
	head, _ := binary.Append(nil, binary.LittleEndian, pageHeader{Rows: 1})
	f.Add(append(head, "\x01\x00\x00\x00\x02\x00\x00\x00k{}"...))
	cfg := &Config{Dir: f.TempDir(), Block: true}
	f.Fuzz(func(t *testing.T, page []byte) {
		framer := newRecordFramer(cfg)
		defer framer.reset()
		if _, _, err := decodePage(bytes.NewReader(page), &framer); err != nil {
			return
		}
		for !framer.isEmpty() {
			if _, err := framer.frameRecord(cfg); err != nil {
				t.Fatal(err)
			}
		}
		if framer.rowsFramed != framer.rowCount {
			t.Errorf("%d of %d rows were cut", framer.rowsFramed, framer.rowCount)
		}
	})
}
