package postgres

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"weir/internal/connector/store"
	"weir/internal/connector/table"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/stream"
)

// TestAgainstServer runs the tests that need a Postgres server on a shared one. They run sequentially, because an
// open transaction of one test would block the tap of another.
func TestAgainstServer(t *testing.T) {
	tier.In(t, tier.Gate)
	server := servertest.Postgres(t)
	connectAsOwner(t, server).exec(`ALTER SYSTEM SET synchronous_commit = off`, `SELECT pg_reload_conf()`, `CREATE USER reader PASSWORD 'hidden'`,
		`ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO reader`,
		`ALTER USER reader SET TimeZone = 'Asia/Kolkata'`, `ALTER USER reader SET DateStyle = 'German'`, `ALTER USER reader SET extra_float_digits = -3`)
	for _, test := range []struct {
		name string
		run  func(*testDatabase)
	}{
		{"values", testRowsMatchToJSON}, {"refusals", testTapErrors}, {"query", testQueryResumes}, {"cursors", testResumeWithEachCursorType}, {"equal values", testEqualCursorValues},
		{"late commits", testLateCommits}, {"second runs", testRerunsReadOnlyNewRows}, {"lag", testLag}, {"crashes", testReplayAfterCrash},
		{"corrections", testReplayPicksUpCorrections}, {"large rows", testOversizedRowIsSkipped}, {"operators", testOperatorsOutsideSearchPath}, {"risks", testOrderingWarnings},
		{"letter case", testLetterCaseOfColumns}, {"typed values", testValuesKeepTheirTypes},
		{"variables", testQueryVariables}, {"copies", testTapToSinkRoundTrip}, {"nulls", testSinkStoresJSONNull}, {"swaps", testReplacedTableIsReported}, {"acked blocks", testAckedBlocksAreNotRefreshed},
		{"changed ties", testChangedTiesCauseReset}, {"locked partition", testLockedPartition}, {"totals", testTotalsGetEachRowOnce},
		{"upserted fields", testMissingUpsertedFieldIsRejected}, {"new table", testSinkChoosesColumnTypes},
		{"row security", testRowSecurity}, {"positions ahead", testPositionAhead}, {"imported IDs", testImportedIDs}, {"advisory lock", testIdleAdvisoryLock},
		{"outages", testReaderSurvivesOutages},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(connectAsOwner(t, server)) })
	}
}

// testDatabase is a test's connection as the owner of the database. The taps that it creates connect as a user who
// may only read.
type testDatabase struct {
	*testing.T
	server *servertest.Server
	conn   *pgx.Conn
	log    bytes.Buffer
}

func connectAsOwner(t *testing.T, server *servertest.Server) *testDatabase {
	conn, err := pgx.Connect(t.Context(), server.URL())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return &testDatabase{T: t, server: server, conn: conn}
}

func (d *testDatabase) must(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

func (d *testDatabase) exec(statements ...string) {
	d.Helper()
	for _, sql := range statements {
		_, err := d.conn.Exec(d.Context(), sql)
		d.must(err)
	}
}

func (d *testDatabase) queryStrings(sql string) []string {
	d.Helper()
	rows, _ := d.conn.Query(d.Context(), sql) // CollectRows returns the error
	all, err := pgx.CollectRows(rows, pgx.RowTo[string])
	d.must(err)
	return all
}

func (d *testDatabase) newTap(cfg Config) stream.Tap {
	if cfg.URL == "" {
		cfg.URL = "postgres://reader:hidden@" + d.server.Addr + "/postgres"
	}
	cfg.Log, cfg.Dir = slog.New(slog.NewTextHandler(&d.log, nil)), d.TempDir()
	tap, err := NewTap(cfg)
	d.must(err)
	if table, ok := tap.(tableTap); ok {
		table.waitReportDelay = 50 * time.Millisecond
	}
	return tap
}

// openReader opens tap at pos as a node without the journal would. A table tap must return a reset then, and is
// reopened with pos as its read history.
func (d *testDatabase) openReader(tap stream.Tap, pos stream.Position) stream.Reader {
	d.Helper()
	r, err := tap.Open(d.Context(), "", pos)
	if table, ok := tap.(stream.RereadTap); ok && len(pos) > 0 {
		if !errors.Is(err, stream.ErrReset) {
			d.Fatalf("a table goes on in its generation: %v", err)
		}
		history, _ := table.ReadHistory(d.Context(), "", nil, pos)
		r, err = table.SkipHistory(history).Open(d.Context(), "", nil)
	}
	d.must(err)
	d.Cleanup(func() { _ = r.Close() })
	return r
}

// readLines reads n records, or all of them if n is negative. It returns their lines and the last position.
func (d *testDatabase) readLines(r stream.Reader, n int) (lines []string, lastPos stream.Position, err error) {
	ctx, cancel := context.WithTimeout(d.Context(), time.Minute)
	defer cancel()
	for ; n != 0; n-- {
		out, position, err := r.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		} else if errors.Is(err, stream.ErrGap) {
			continue
		} else if err != nil {
			return lines, lastPos, err
		}
		lines, lastPos = append(lines, strings.Split(string(out.Body), "\n")...), append(lastPos[:0], position...)
	}
	return lines, lastPos, nil
}

// openAndRead is like readLines, but opens and closes a tap and reader of its own.
func (d *testDatabase) openAndRead(cfg Config, from stream.Position, n int) ([]string, stream.Position) {
	d.Helper()
	r := d.openReader(d.newTap(cfg), from)
	defer r.Close()
	lines, at, err := d.readLines(r, n)
	d.must(err)
	return lines, at
}

// expectRows checks that the JSON members "n" of lines equal want.
func (d *testDatabase) expectRows(lines []string, want ...string) {
	d.Helper()
	if got := d.rowNumbers(lines); !slices.Equal(got, want) {
		d.Fatalf("got %d rows %.20v, want %d rows %.20v", len(got), got[:min(len(got), 20)], len(want), want[:min(len(want), 20)])
	}
}

// rowNumbers returns the JSON member "n" of each line.
func (d *testDatabase) rowNumbers(lines []string) (all []string) {
	for _, line := range lines {
		var row struct{ N json.Number }
		d.must(json.Unmarshal([]byte(line), &row))
		all = append(all, row.N.String())
	}
	return all
}

// readWhileBlocked reads n records, and calls unblock as soon as the tap's status contains wantStatus. The test
// fails if the read finishes before that.
func (d *testDatabase) readWhileBlocked(tap stream.Tap, r stream.Reader, n int, wantStatus string, unblock func()) (lines []string) {
	d.Helper()
	done := make(chan error, 1)
	go func() { // exits when the test's context is canceled
		var err error
		lines, _, err = d.readLines(r, n)
		done <- err
	}()
	for !strings.Contains(tap.(interface{ Waits() string }).Waits(), wantStatus) {
		select {
		case err := <-done:
			d.Fatalf("the tap did not wait for %q: %v, %v", wantStatus, lines, err)
		case <-time.After(5 * time.Millisecond):
		}
	}
	unblock()
	d.must(<-done)
	return lines
}

func testRowsMatchToJSON(d *testDatabase) {
	d.exec(`CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE TYPE pair AS (a int, j json); CREATE DOMAIN price AS numeric;
		CREATE TABLE "Odd ""name""; --" (id int PRIMARY KEY, "a ""b""" text, n numeric, f float8, b bool, at timestamptz, local timestamp, day date,
			j json, jb jsonb, raw bytea, list int[], m mood, p pair, cost price, span interval, u uuid, c char(3));
		INSERT INTO "Odd ""name""; --" VALUES
			(1, E'"\\ \n\r\t\b\f\x01\x0b é🙂', 12345678901234567890.123456789000, 0.1::float8 + 0.2, true, '2026-03-01 12:00:00.25+02', '2026-03-01 12:00',
				'2026-03-01', E'{"a":\r\n [1, "\\n"]}', '{"b": 1e30}', '\x00ff', '{{1,2},{3,NULL}}', 'glad', ROW(1, E'[\n]'), 1.50, '1 day 2s', gen_random_uuid(), 'a'),
			(2, '', 'NaN', '-Infinity', false, '0044-03-15 12:00 BC', 'infinity', '0044-03-15 BC', 'null', '""', '', '{}', NULL, NULL, -0.1, NULL, NULL, ''),
			(3, NULL, 0, 1e300, NULL, '-infinity', '0044-03-15 12:00 BC', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)`, `SET TimeZone = 'UTC'`)
	want := d.queryStrings(`SELECT translate(to_json(t)::text, E'\r\n', '  ') FROM "Odd ""name""; --" t ORDER BY id`)
	for _, cfg := range []Config{{Table: `Odd "name"; --`}, {Query: `SELECT * FROM "Odd ""name""; --" ORDER BY id; `, Block: true}} {
		if got, _ := d.openAndRead(cfg, nil, -1); !slices.Equal(got, want) {
			d.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}
}

// testTapToSinkRoundTrip feeds the tap's output to the sink, and checks that values of many types survive. It writes
// one row, which uses INSERT, and then enough rows for COPY.
func testTapToSinkRoundTrip(d *testDatabase) {
	d.exec(`CREATE EXTENSION hstore; CREATE TYPE part AS (a int[], b text); CREATE DOMAIN blob AS bytea`)
	for _, value := range []string{
		`'\x00ff'::bytea`, `''::blob`, `'\x00'::text`, `ARRAY['\x00'::bytea]`, `'{{1,2},{3,NULL}}'::int[]`, `'{}'::int[]`, `NULL::int[]`,
		`ARRAY['a, "b"\', 'NULL', '', NULL]`, `ARRAY['[1]', '"a"', '{"b": 2}', NULL]::jsonb[]`, `'{ab}'::char(3)[]`, `'{NaN,0.1}'::float8[]`,
		`ROW('{1}', 'x"')::part`, `ARRAY[ROW(NULL, '')::part]`, `'a=>1, b=>NULL'::hstore`, `''::hstore`, `'"1"'::jsonb`, `'{"a": [1.0]}'::json`,
		`now()`, `ARRAY[now()]`, `'0044-03-15 12:00 BC'::timestamptz`, `'infinity'::timestamp`, `'12:00+05:30'::timetz`, `'-1 day 2s'::interval`,
		`'[1,5]'::numrange`, `1234.5::money`, `B'101'`, `'::1/64'::inet`, `point(1, 2)`, `'1e-30'::numeric`, `'a b'::tsvector`,
	} {
		d.exec(`DROP TABLE IF EXISTS original, copy; CREATE TABLE original AS SELECT ` + value + ` AS value;
			CREATE TABLE copy (id bytea, line int, LIKE original, UNIQUE (id, line))`)
		lines, _ := d.openAndRead(Config{Query: "TABLE original"}, nil, -1)
		s, err := NewSink(d.server.URL(), table.Config{Table: "copy", Columns: []table.Column{{Name: "value", JSON: "value"}}})
		d.must(err)
		for _, rows := range []int{1, MinCopyRows} {
			block := stream.Out{Body: []byte(strings.Join(slices.Repeat(lines, rows), "\n"))}
			err = errors.Join(err, s.Write(d.Context(), []stream.Record{{ID: stream.ID{Seq: uint64(rows)}, Out: block}}, stream.Seen{}))
		}
		d.must(s.Close())
		same := d.queryStrings(`SELECT '' FROM copy c JOIN original o ON c.value::text IS NOT DISTINCT FROM o.value::text`)
		if err != nil || len(same) != 1+MinCopyRows {
			d.Errorf("%s: %d rows are the same: %.300v", value, len(same), err)
		}
	}
}

// testSinkStoresJSONNull checks that a JSON null is stored only if the line contains one and the column is NOT NULL.
func testSinkStoresJSONNull(d *testDatabase) {
	d.exec(`CREATE DOMAIN document AS json NOT NULL;
		CREATE TABLE nulls (id bytea, line int, a jsonb NOT NULL, b document, c jsonb, UNIQUE (id, line))`)
	columns := []table.Column{{Name: "a", JSON: "a"}, {Name: "b", JSON: "in.b"}, {Name: "c", JSON: "a"}}
	s, err := NewSink(d.server.URL(), table.Config{Table: "nulls", Columns: columns})
	d.must(err)
	defer s.Close()
	write := func(line string, rows int) error {
		block := stream.Out{Body: []byte(line + strings.Repeat("\n"+line, rows-1))}
		return s.Write(d.Context(), []stream.Record{{ID: stream.ID{Seq: uint64(rows)}, Out: block}}, stream.Seen{})
	}
	for _, rows := range []int{2, MinCopyRows} {
		d.must(write(`{"a":null,"in":{"b":null}}`, rows))
	}
	if err := write(`{"in":{"b":null}}`, 1); !stream.IsPoison(err) {
		d.Errorf("a missing field gives %v", err)
	}
	if n := len(d.queryStrings(`SELECT '' FROM nulls WHERE a = 'null' AND b::text = 'null' AND c IS NULL`)); n != 2+MinCopyRows {
		d.Errorf("%d rows are right", n)
	}
}

func TestClassifyPgBouncerErrors(t *testing.T) {
	for message, want := range map[string]store.ErrorClass{
		"password authentication failed":                store.Permanent,
		"SASL authentication failed":                    store.Permanent,
		"no such database: app":                         store.Permanent,
		"no more connections allowed (max_client_conn)": store.Transient,
		"query_wait_timeout":                            store.Transient,
	} {
		if got := ClassifyError(&pgconn.PgError{Code: codeProtocolViolation, Message: message}); got != want {
			t.Errorf("%s: got %v, want %v", message, got, want)
		}
	}
}

func testTapErrors(d *testDatabase) {
	d.exec(`CREATE TABLE bad (n int PRIMARY KEY, maybe int, body text, j json); CREATE TABLE keyless (n int); CREATE TABLE private (n int PRIMARY KEY);
		REVOKE ALL ON private FROM reader; GRANT DELETE ON keyless TO reader; INSERT INTO bad VALUES (1, 1, ''), (2, NULL, repeat('x', 2000))`)
	for _, c := range []struct {
		cfg        Config
		rows, code int
		message    string
	}{
		{Config{URL: "postgres://reader:hiddenwrong@" + d.server.Addr + "/postgres", Table: "bad"}, 0, 78, "password authentication failed"},
		{Config{Table: "missing"}, 0, 78, `relation "missing" does not exist`},
		{Config{Table: "private"}, 0, 78, "permission denied"},
		{Config{Table: "keyless"}, 0, 78, "no primary key"},
		{Config{Table: "bad", Cursor: []string{"n; DROP"}}, 0, 78, "no column n; DROP"},
		{Config{Table: "bad", Cursor: []string{"j"}}, 0, 65, "NULL in the cursor column j"},
		{Config{Table: "Public.BAD", Cursor: []string{"N", "maybe"}}, 0, 65, "NULL in the cursor column maybe"},
		{Config{Table: "bad", Cursor: []string{"body"}}, 0, 65, "too long for a cursor"},
		{Config{Table: "bad", RecordMax: 1000, Block: true}, 1, 65, `the row with n = ["2"] has 2039 bytes`},
		{Config{Query: "TABLE bad", RecordMax: 1000}, 1, 65, "row 2 has 2039 bytes"},
		{Config{Query: "SELECT 1 / (2 - n) FROM bad"}, 0, 65, "division by zero"},
		{Config{Query: "DELETE FROM keyless RETURNING n"}, 0, 78, "read-only"},
		{Config{Query: "COMMIT; DELETE FROM keyless"}, 0, 78, "multiple commands"},
		{Config{Query: "SELECT n, n FROM bad"}, 0, 78, "two columns named n"},
		{Config{Query: "SELECT $1::int"}, 0, 78, "parameter"},
	} {
		lines, _, err := d.readLines(d.openReader(d.newTap(c.cfg), nil), -1)
		if len(lines) != c.rows || stream.ExitCode(err) != c.code || !strings.Contains(err.Error(), c.message) || strings.Contains(err.Error(), "hidden") {
			d.Errorf("%s%s: %d rows, exit code %d, %v; want %d, %d, %s", c.cfg.Table, c.cfg.Query, len(lines), stream.ExitCode(err), err, c.rows, c.code, c.message)
		}
	}
}

func testQueryResumes(d *testDatabase) {
	d.exec(`CREATE TABLE q AS SELECT n, 'x' AS fill FROM generate_series(1, 1000) n`)
	cfg := Config{Query: "SELECT n, repeat(fill, 9000) FROM q ORDER BY n", Block: true} // fills three spool chunks
	tap := d.newTap(cfg)
	first, at, err := d.readLines(d.openReader(tap, nil), 40)
	d.must(err)
	if open := d.queryStrings(`SELECT state FROM pg_stat_activity WHERE usename = 'reader' AND xact_start IS NOT NULL AND query LIKE '%fill%'`); len(open) > 0 {
		d.Errorf("a transaction waits for the pipeline: %v", open)
	}
	if lag, _ := tap.(stream.LagTap).Lag(d.Context(), "", at); lag.Total != 1000 || lag.Behind != int64(1000-len(first)) {
		d.Errorf("the lag after %d rows is %+v", len(first), lag)
	}
	others, _ := d.openAndRead(cfg, at, -1)
	d.expectRows(append(first, others...), d.queryStrings(`SELECT n::text FROM q ORDER BY q.n`)...)

	d.exec(`UPDATE q SET fill = 'y' WHERE n = 999`)
	again, err := tap.(stream.Comparer).Again(d.Context(), "", at)
	d.must(err)
	defer again.Close()
	for _, r := range []stream.Reader{d.openReader(tap, at), again} {
		if lines, _, err := d.readLines(r, -1); len(lines) > 0 || stream.ExitCode(err) != 65 {
			d.Errorf("a result that has changed gives %d rows and %v", len(lines), err)
		}
	}
}

func TestTablePositionEncoding(t *testing.T) {
	pos := tablePosition{keyColumnsHash: 1 << 31, filenodeHash: 7, lower: roundBound{newRowKey([]string{""}), 1 << 40}, upper: roundBound{newRowKey([]string{"é"}), 9}, lastKey: newRowKey([]string{"a", ""})}
	b := pos.appendTo(nil)
	if got := parseTablePosition(b); got != pos || !slices.Equal(got.lastKey.values(), []string{"a", ""}) {
		t.Errorf("got %+v, want %+v", got, pos)
	}
	b = b[:len(b)-3]
	if got := parseTablePosition(b); got != pos {
		t.Errorf("a position of 0.3.0 gives %+v", got)
	}
	for n := range b { // the cluster truncates a read history when it runs out of space
		if got := parseTablePosition(b[:n]); got != (tablePosition{}) {
			t.Errorf("the first %d bytes give %+v", n, got)
		}
	}
}
