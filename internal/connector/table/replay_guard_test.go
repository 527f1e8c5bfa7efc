package table_test

import (
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"weir/internal/connector/table"
	"weir/internal/failure/reasoncode"
	"weir/internal/record/brokermsg"
	"weir/internal/record/replayorder"
	"weir/stream"
)

type fakeDeadLetters struct {
	exist   bool
	skipped int
}

func (d *fakeDeadLetters) MayExist() bool                 { return d.exist }
func (d *fakeDeadLetters) AddSkipped(_ uint64, lines int) { d.skipped += lines }

// replayScenario writes names for one key to an upsert table.
type replayScenario struct {
	fakeDeadLetters
	t       *testing.T
	db      *sql.DB
	table   string
	key     string // as JSON
	open    func() stream.Sink
	sink    stream.Sink
	replays uint64
}

// exec runs a statement as another writer. TABLE_NAME stands for the table.
func (s *replayScenario) exec(statement string) {
	execSQL(s.t, s.db, strings.ReplaceAll(statement, "TABLE_NAME", s.table))
}

// writeAs is like write, with another spelling of the key.
func (s *replayScenario) writeAs(key string, seq uint64, name string) {
	defer func(usual string) { s.key = usual }(s.key)
	s.key = key
	s.write(1, seq, name)
}

func (s *replayScenario) send(id stream.ID, header map[string]string, names ...string) error {
	var lines []string
	for _, name := range names {
		id := s.key
		if name == "bad" { // Postgres gets only the last line of a key.
			id = "2"
		}
		if name == "" {
			lines = append(lines, "")
			continue
		}
		lines = append(lines, fmt.Sprintf(`{"id":%s,"name":%q}`, id, name))
	}
	record := stream.Record{ID: id, Out: stream.Out{Body: []byte(strings.Join(lines, "\n")), Header: header}}
	ctx := replayorder.WithDeadLetters(s.t.Context(), &s.fakeDeadLetters)
	return s.sink.Write(ctx, []stream.Record{record}, stream.Seen{Source: id.Source, Bytes: []byte("x")})
}

func (s *replayScenario) write(source, seq uint64, name string) {
	if err := s.send(stream.ID{Source: source, Seq: seq}, nil, name); err != nil {
		s.t.Fatal(err)
	}
}

// replay sends lines that have failed at the given position.
func (s *replayScenario) replay(position, overwrite string, names ...string) error {
	s.exist = true
	s.replays++
	header := map[string]string{brokermsg.HeaderDeadLetterID: "1", replayorder.HeaderPosition: position, replayorder.HeaderOverwrite: overwrite}
	return s.send(stream.ID{Source: 99, Seq: s.replays}, header, names...)
}

func (s *replayScenario) restart() {
	s.sink.Close()
	s.sink = s.open()
}

// replayRejectedLine writes a block whose line "bad" the table rejects, and replays that line with another name.
func (s *replayScenario) replayRejectedLine(names ...string) error {
	failed, _ := errors.AsType[stream.FailedLines](s.send(stream.ID{Source: 1, Seq: 5}, nil, names...))
	if len(failed) != 1 {
		s.t.Fatalf("the rejected lines are %v, want one", failed)
	}
	return s.replay(failed[0].Header[replayorder.HeaderPosition], "", "replayed")
}

// keySpelling is a definition of the table TABLE_NAME, and two spellings of one of its keys.
type keySpelling struct{ schema, usual, other string }

var (
	sqliteSpellings = []keySpelling{
		{`CREATE TABLE TABLE_NAME (id INTEGER PRIMARY KEY, name)`, `7`, `"007"`},
		{`CREATE TABLE TABLE_NAME (id UNIQUE, name)`, `1`, `1.0`},
		{`CREATE TABLE TABLE_NAME (id TEXT PRIMARY KEY, name) WITHOUT ROWID`, `1`, `"1"`},
		{`CREATE TABLE TABLE_NAME (id TEXT COLLATE NOCASE UNIQUE, name)`, `"a"`, `"A"`},
		{`CREATE TABLE TABLE_NAME (id, name); CREATE UNIQUE INDEX TABLE_NAME_key ON TABLE_NAME (id COLLATE NOCASE)`, `"a"`, `"A"`},
	}
	postgresSpellings = []keySpelling{
		{`CREATE TABLE TABLE_NAME (id int UNIQUE, name json)`, `7`, `"007"`},
		{`CREATE TABLE TABLE_NAME (id numeric UNIQUE, name text)`, `1`, `1.0`},
		{`CREATE TABLE TABLE_NAME (id timestamptz UNIQUE, name text)`, `"2026-01-01T01:00:00+01:00"`, `"2026-01-01T00:00:00Z"`},
		{`CREATE SCHEMA IF NOT EXISTS other; CREATE EXTENSION IF NOT EXISTS citext SCHEMA other;
			CREATE TABLE TABLE_NAME (id other.citext UNIQUE, name text)`, `"a"`, `"A"`},
	}
)

const unknown = "row, and a dead letter"

var replayTables atomic.Int64

func newReplayScenario(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink, schema string) *replayScenario {
	cfg := upsertConfig(fmt.Sprint("replays", replayTables.Add(1)), "id")
	cfg.Role = cfg.Table
	s := &replayScenario{t: t, db: db, table: cfg.Table, key: "1", open: func() stream.Sink { return open(cfg) }, sink: open(cfg)}
	s.exec(schema)
	return s
}

// outcome closes the sink, and describes the table's row and what became of the replay.
func (s *replayScenario) outcome(replayErr error) string {
	s.sink.Close()
	got := strings.Trim(queryString(s.t, s.db, `SELECT coalesce(max(CAST(name AS text)), 'nothing') FROM `+s.table), `"`)
	if s.skipped > 0 {
		got += ", skipped"
	}
	if lines, _ := errors.AsType[stream.FailedLines](replayErr); len(lines) == 1 {
		replayErr = lines[0].Err
	}
	if stream.IsPoison(replayErr) && reasoncode.Of(replayErr) == reasoncode.RowMayBeNewer {
		got += ", and a dead letter"
	} else if replayErr != nil {
		got += ", " + replayErr.Error()
	}
	return got
}

func at(seq uint64) string { return replayorder.Position{Source: 1, Seq: seq}.String() }

// testReplaySpellings replays line 5 after an earlier or a later line with another spelling. The later line repeats the
// values of line 3, so that only the identity of the key shows that it has written the row.
func testReplaySpellings(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink, spellings []keySpelling) {
	for _, spelling := range spellings {
		for seq, want := range map[uint64]string{4: "replayed", 6: "row, skipped"} {
			for _, isNoticed := range []bool{true, false} {
				s := newReplayScenario(t, db, open, spelling.schema)
				s.key, s.exist = spelling.usual, isNoticed
				s.write(1, 3, "row")
				s.writeAs(spelling.other, seq, "row")
				if got := s.outcome(s.replay(at(5), "", "replayed")); got != want {
					t.Errorf("%v, line %d, noticed %t: got %q, want %q", spelling, seq, isNoticed, got, want)
				}
			}
		}
	}
}

// testEntriesAreDeleted checks that key entries stay while a dead letter exists, and no longer.
func testEntriesAreDeleted(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink) {
	s := newReplayScenario(t, db, open, `CREATE TABLE TABLE_NAME (id integer UNIQUE, name text)`)
	for i, exist := range []bool{true, true, false} {
		s.exist = exist
		s.write(1, uint64(i), "row")
		s.restart()
		count := queryString(t, db, `SELECT count(*) FROM weir_seen WHERE source LIKE 'key%' AND sink = '`+s.table+`'`)
		if (count == "1") != exist {
			t.Errorf("run %d, with dead letters %t: %s key entries", i, exist, count)
		}
	}
	s.sink.Close()
}

// testPostgresReplay covers what only Postgres has: keys that the table changes or cannot parse, and concurrent writers.
func testPostgresReplay(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink) {
	const roundsInTrigger = `CREATE TABLE TABLE_NAME (id numeric UNIQUE, name text);
		CREATE FUNCTION TABLE_NAME_round() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.id = round(new.id, 1); RETURN new; END';
		CREATE TRIGGER rounds BEFORE INSERT ON TABLE_NAME FOR EACH ROW EXECUTE FUNCTION TABLE_NAME_round()`
	for schema, want := range map[string]string{`CREATE TABLE TABLE_NAME (id numeric(5, 1) UNIQUE, name text)`: "row, skipped", roundsInTrigger: unknown} {
		for _, usual := range []string{"1", "1.04"} {
			s := newReplayScenario(t, db, open, schema)
			s.key, s.exist = usual, true
			s.write(1, 4, "row")
			s.writeAs("1.01", 6, "row")
			if got := s.outcome(s.replay(at(5), "", "replayed")); got != want {
				t.Errorf("%s\nrounded key, replayed as %s: got %q, want %q", schema, usual, got, want)
			}
		}
	}

	s := newReplayScenario(t, db, open, `CREATE TABLE TABLE_NAME (id integer UNIQUE, name text)`)
	s.key = `"x"`
	if got := s.outcome(s.replay(at(5), "", "first", "bad")); !strings.HasPrefix(got, "bad, ") || !strings.Contains(got, "22P02") {
		t.Errorf("a block with an invalid key: got %q, want its other line and the server's error", got)
	}

	s = newReplayScenario(t, db, open, `CREATE TABLE TABLE_NAME (id integer UNIQUE, name text)`)
	s.exist = true
	s.write(1, 4, "old")
	other, err := db.Begin()
	if err == nil {
		_, err = other.Exec(`UPDATE ` + s.table + ` SET name = 'row'`)
	}
	if err != nil {
		t.Fatal(err)
	}
	replayed := make(chan error, 1)
	go func() { replayed <- s.replay(at(5), "", "replayed") }()
	for len(replayed) == 0 && queryString(t, db, `SELECT count(*) FROM pg_locks WHERE NOT granted`) == "0" {
		runtime.Gosched()
	}
	if err := other.Commit(); err != nil {
		t.Fatal(err)
	}
	err = <-replayed
	if _, isTransient := stream.RetryAfter(err); isTransient {
		err = s.replay(at(5), "", "replayed")
	}
	if got := s.outcome(err); got != unknown {
		t.Errorf("concurrent writer: got %q, want %q", got, unknown)
	}
}

func testReplayOrder(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink) {
	const update = `UPDATE TABLE_NAME SET name = 'row'`
	for _, tt := range []struct {
		name, want string
		before     func(*replayScenario)
		replay     func(*replayScenario) error // by default, line 5 of source 1
	}{
		{name: "no row", want: "replayed", before: func(*replayScenario) {}},
		{name: "earlier line", want: "replayed", before: func(s *replayScenario) { s.write(1, 4, "row"); s.exist = true; s.restart() }},
		{name: "earlier line without entry", want: unknown, before: func(s *replayScenario) { s.write(1, 4, "row"); s.restart() }},
		{name: "other writer", want: unknown, before: func(s *replayScenario) { s.exec(`INSERT INTO TABLE_NAME VALUES (1, 'row')`) }},
		{name: "other writer after entry", want: unknown, before: func(s *replayScenario) { s.exist = true; s.write(1, 4, "old"); s.exec(update) }},
		{name: "other writer before notice", want: unknown, before: func(s *replayScenario) { s.write(1, 4, "old"); s.exec(update) }},
		{name: "later line, deleted", want: "nothing, skipped", before: func(s *replayScenario) {
			s.exist = true
			s.write(1, 6, "row")
			s.exec(`DELETE FROM TABLE_NAME`)
		}},
		{name: "later line on another node", want: "row, skipped", before: func(s *replayScenario) {
			s.write(1, 4, "row")
			first := s.sink
			s.sink, s.exist = s.open(), true
			s.write(1, 6, "row")
			first.Close()
		}},
		{name: "later line", want: "row, skipped", before: func(s *replayScenario) { s.exist = true; s.write(1, 6, "row"); s.restart() }},
		{name: "late notice", want: "row, skipped", before: func(s *replayScenario) { s.write(1, 4, "old"); s.write(1, 6, "row") }},
		{name: "notice before close", want: "row, skipped", before: func(s *replayScenario) { s.write(1, 6, "row"); s.exist = true; s.restart() }},
		{name: "no notice", want: unknown, before: func(s *replayScenario) { s.write(1, 6, "row"); s.restart() }},
		{name: "outdated entry", want: unknown, before: func(s *replayScenario) {
			s.exist = true
			s.write(1, 4, "row")
			s.exist = false
			s.write(1, 6, "row")
			crashed := s.sink
			t.Cleanup(func() { crashed.Close() })
			s.sink = s.open()
		}},
		{name: "other input", want: unknown, before: func(s *replayScenario) { s.exist = true; s.write(2, 0, "row") }},
		{name: "same block", want: unknown, before: func(s *replayScenario) { s.exist = true; s.write(1, 5, "row") }},
		{name: "release without watermarks", want: unknown, before: func(s *replayScenario) {
			s.exist = true
			s.write(1, 4, "old")
			s.exec(update + `; DELETE FROM weir_seen WHERE source LIKE 'watermark%'`)
		}},
		{"overwrite", "replayed", func(s *replayScenario) { s.exist = true; s.write(2, 0, "row") },
			func(s *replayScenario) error { return s.replay(at(5), "true", "replayed") }},
		{"overwrite of a later line", "row, skipped", func(s *replayScenario) { s.write(1, 6, "row") },
			func(s *replayScenario) error { return s.replay(at(5), "true", "replayed") }},
		{name: "later dead letter first", want: "row, skipped", before: func(s *replayScenario) { _ = s.replay(at(6), "", "row") }},
		{"block as a dead letter", "replayed", func(s *replayScenario) { s.write(1, 4, "row") },
			func(s *replayScenario) error { return s.replay(at(5), "", "first", "replayed") }},
		{"rejected first line", "row, skipped", func(*replayScenario) {}, func(s *replayScenario) error { return s.replayRejectedLine("bad", "row") }},
		{"rejected last line", "replayed", func(*replayScenario) {}, func(s *replayScenario) error { return s.replayRejectedLine("row", "bad") }},
		{"block with a line of unknown age", unknown, func(s *replayScenario) { s.write(2, 0, "row") },
			func(s *replayScenario) error { return s.replay(at(5), "", "replayed", "") }},
	} {
		s := newReplayScenario(t, db, open, `CREATE TABLE TABLE_NAME (id integer UNIQUE, name text CHECK (name <> 'bad'))`)
		tt.before(s)
		if tt.replay == nil {
			tt.replay = func(s *replayScenario) error { return s.replay(at(5), "", "replayed") }
		}
		if got := s.outcome(tt.replay(s)); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
