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

// records reads n records, or all if n is negative. A gap has an empty body.
func (d *database) records(ctx context.Context, r stream.Reader, n int) (bodies []string, after []stream.Position) {
	d.Helper()
	for ; n != 0; n-- {
		out, at, err := r.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if !errors.Is(err, stream.ErrGap) {
			d.check(err)
		}
		bodies = append(bodies, string(out.Body))
		after = append(after, slices.Clone(at))
	}
	return bodies, after
}

// resumed reads the rest of a generation, and leaves the reader open as a crash does.
func (d *database) resumed(cfg Config, at stream.Position) []string {
	d.Helper()
	r, err := d.tap(cfg).Open(d.Context(), "", at)
	d.check(err)
	d.Cleanup(func() { _ = r.Close() })
	bodies, _ := d.records(d.Context(), r, -1)
	return bodies
}

// testCrashes expects the same records under the same numbers, whatever has happened to the table.
func testCrashes(d *database) {
	for _, block := range []bool{false, true} {
		d.exec(`DROP TABLE IF EXISTS moving; CREATE TABLE moving (n int PRIMARY KEY, v text); INSERT INTO moving SELECT generate_series(2, 20000, 2)`)
		cfg := Config{Table: "moving", Block: block, JournalDir: d.TempDir()}
		r := d.open(d.tap(cfg), nil)
		sent, after := d.records(d.Context(), r, -1)
		d.exec(`DELETE FROM moving WHERE n % 7 = 0; UPDATE moving SET v = 'new' WHERE n % 5 = 0; INSERT INTO moving VALUES (999), (20001)`)
		want := append(sent, `{"n":20001,"v":null}`)
		again, err := d.tap(cfg).(stream.Comparer).Again(d.Context(), "", after[0])
		d.check(err)
		got, later := d.records(d.Context(), again, -1)
		if !slices.Equal(got, want) || !slices.Equal(d.resumed(cfg, after[0]), want[1:]) {
			d.Fatalf("block %v: the records differ after a crash", block)
		}

		// The checkpoint is older than the acks, whose rows have left the journal.
		again.(stream.AckedReader).Acked(later[len(later)-1])
		d.check(again.Close())
		d.exec(`INSERT INTO moving VALUES (20002)`)
		if !slices.Equal(d.resumed(cfg, after[0]), append(make([]string, len(sent)), `{"n":20002,"v":null}`)) {
			d.Errorf("block %v: acked records are not replaced by as many gaps", block)
		}

		cfg.JournalDir = d.TempDir()
		if _, err := d.tap(cfg).Open(d.Context(), "", after[0]); !errors.Is(err, stream.ErrReset) {
			d.Errorf("a node without the journal continues the generation: %v", err)
		}
	}
}

// testCorrections stops a reader, as a bad row does. The next one has the corrected rows, and all others keep their numbers.
func testCorrections(d *database) {
	for _, block := range []bool{false, true} {
		d.exec(`DROP TABLE IF EXISTS wrong; CREATE TABLE wrong (n int PRIMARY KEY, v text DEFAULT 'bad'); INSERT INTO wrong SELECT generate_series(1, 900)`)
		cfg := Config{Table: "wrong", Block: block, JournalDir: d.TempDir()}
		r := d.open(d.tap(cfg), nil)
		sent, after := d.records(d.Context(), r, -1)
		d.check(r.Close())
		d.exec(`DELETE FROM wrong WHERE n = 300; UPDATE wrong SET v = 'corrected, and longer' WHERE n = 600`)
		const deleted = `{"n":300,"v":"bad"}`
		correct := strings.NewReplacer(deleted+"\n", "", deleted, "", `600,"v":"bad`, `600,"v":"corrected, and longer`)
		if strings.Join(d.resumed(cfg, after[0]), "|") != correct.Replace(strings.Join(sent[1:], "|")) {
			d.Errorf("block %v: the records differ by more or less than the corrections", block)
		}
	}
}

// testAckedBlocks stops a reader whose second block has failed. Sinks have the third, and would take a changed one for new rows.
func testAckedBlocks(d *database) {
	d.exec(`CREATE TABLE partly (n int PRIMARY KEY, v text DEFAULT 'old'); INSERT INTO partly SELECT generate_series(1, 8)`)
	cfg := Config{Table: "partly", Block: true, BlockBytes: 30, JournalDir: d.TempDir()}
	r := d.open(d.tap(cfg), nil)
	sent, after := d.records(d.Context(), r, -1)
	r.Done(after[1], context.Canceled)
	r.Done(after[2], nil)
	d.check(r.Close())
	d.exec(`UPDATE partly SET v = 'new'`)
	want := []string{strings.ReplaceAll(sent[1], "old", "new"), sent[2], strings.ReplaceAll(sent[3], "old", "new")}
	for range 2 {
		r, err := d.tap(cfg).Open(d.Context(), "", after[0])
		d.check(err)
		got, later := d.records(d.Context(), r, -1)
		if !slices.Equal(got, want) {
			d.Errorf("got %q, want %q", got, want)
		}
		r.Done(later[2], nil) // Sinks have this block in its new form.
		d.check(r.Close())
	}
}

// testChangedTies stops a reader at a reset, before the log has a new generation. The next reader must not skip the block.
func testChangedTies(d *database) {
	d.exec(`CREATE TABLE tied (n int, v int); INSERT INTO tied VALUES (1, 1), (2, 1), (3, 2)`)
	cfg := Config{Table: "tied", Cursor: []string{"v"}, Block: true, JournalDir: d.TempDir()}
	r := d.open(d.tap(cfg), nil)
	_, after := d.records(d.Context(), r, -1)
	d.check(r.Close())
	d.exec(`DELETE FROM tied WHERE n = 3`)
	for try := range 2 {
		r, err := d.tap(cfg).(stream.Comparer).Again(d.Context(), "", after[0])
		d.check(err)
		if lines, _, err := d.take(r, -1); !errors.Is(err, stream.ErrReset) {
			d.Errorf("try %d: got %q and %v, want a reset", try, lines, err)
		}
		d.check(r.Close())
	}
}

// testSwaps replaces a table in its first generation. Each reader must report that, even if its checkpoint is older than the acks.
func testSwaps(d *database) {
	const create = `DROP TABLE IF EXISTS swapped; CREATE TABLE swapped (n int PRIMARY KEY); INSERT INTO swapped SELECT generate_series(1, 300)`
	d.exec(create)
	cfg := Config{Table: "swapped", JournalDir: d.TempDir()}
	first := d.tap(cfg).(tableTap)
	r := d.open(first, nil)
	_, after := d.records(d.Context(), r, pageRowsFirst)
	r.(stream.AckedReader).Acked(after[pageRowsFirst-1])
	d.exec(create)
	d.records(d.Context(), r, 1)
	d.check(r.Close())
	second := d.tap(cfg).(tableTap)
	r, err := second.Open(d.Context(), "", after[0])
	d.check(err)
	defer r.Close()
	d.records(d.Context(), r, -1)
	if first.Replaced("") != 1 || second.Replaced("") != 1 {
		d.Errorf("the readers report %d and %d new starts, want 1 each", first.Replaced(""), second.Replaced(""))
	}
}

// A page is refused, or each of its rows is cut.
func FuzzPage(f *testing.F) {
	head, _ := binary.Append(nil, binary.LittleEndian, pageHead{Rows: 1})
	f.Add(append(head, "\x01\x00\x00\x00\x02\x00\x00\x00k{}"...))
	cfg := &Config{Dir: f.TempDir(), Block: true}
	f.Fuzz(func(t *testing.T, page []byte) {
		c := newCutter(cfg)
		defer c.clear()
		if _, _, err := readPage(bytes.NewReader(page), &c); err != nil {
			return
		}
		for !c.empty() {
			if _, err := c.cut(cfg); err != nil {
				t.Fatal(err)
			}
		}
		if c.taken != c.rows {
			t.Errorf("%d of %d rows were cut", c.taken, c.rows)
		}
	})
}
