package postgres

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/badinput"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/stream"
)

// testResumeWithEachCursorType stops a reader in the middle of its second page, and checks that another reader
// continues in the right order. It does so for cursor columns of many types.
func testResumeWithEachCursorType(d *testDatabase) {
	d.exec(`CREATE TYPE size AS ENUM ('s', 'm', 'l'); CREATE TYPE two AS (a int, b text); CREATE DOMAIN code AS varchar(8);
		CREATE TABLE kinds AS SELECT n, 1 / n::float8 AS f, (1 / n::float4)::float4 AS small, (ARRAY['a', 'B', 'ä', '', 'b''\'])[n % 5 + 1] COLLATE "und-x-icu" AS word,
			(enum_range(NULL::size))[n % 3 + 1] AS size, ROW(n % 7, 'a b')::two AS two, ARRAY[n % 9] AS list, md5(n::text)::uuid AS u,
			(n % 11)::text::code AS code, (n % 13)::text::char(4) AS padded, n * interval '-25 hours' AS span, int4send(-n) AS raw, n::bit(4) AS bits,
			timestamptz '2026-10-25 00:00Z' + n * interval '7.000001 s' AS at FROM generate_series(1, 600) n;
		ALTER TABLE kinds ADD PRIMARY KEY (n)`)
	for _, column := range strings.Fields("f small word size two list u code padded span raw bits at") {
		cfg := Config{Table: "kinds", Cursor: []string{column}}
		first, pos := d.openAndRead(cfg, nil, 300)
		others, _ := d.openAndRead(cfg, pos, -1)
		d.expectRows(append(first, others...), d.queryStrings(`SELECT n::text FROM kinds k ORDER BY `+column+`, k.n`)...)
	}
	if !strings.Contains(d.log.String(), `CREATE INDEX ON kinds (\"at\", \"n\")`) {
		d.Errorf("no warning of the missing index: %s", &d.log)
	}
}

func testEqualCursorValues(d *testDatabase) {
	// 1.0 and 1.00 are equal, though their texts differ.
	d.exec(`CREATE TABLE equal AS SELECT n, round(n / 200, n % 3) AS v FROM generate_series(0, 999) n; CREATE VIEW seen AS TABLE equal`)
	for _, table := range []string{"equal", "seen"} {
		cfg := Config{Table: table, Cursor: []string{"v"}}
		for stopAfter, repeated := range map[int]int{100: 100, 200: 0, 290: 90, 1000: 0} {
			first, pos := d.openAndRead(cfg, nil, stopAfter)
			others, _ := d.openAndRead(cfg, pos, -1)
			all := d.rowNumbers(append(first, others...))
			if slices.Sort(all); len(all) != 1000+repeated || len(slices.Compact(all)) != 1000 {
				d.Errorf("%s, stopped after %d rows: %d more came, want %d", table, stopAfter, len(others), 1000-stopAfter+repeated)
			}
		}
	}

	// Later rows that tie with the last cursor value are read exactly once, even if their keys sort before rows that
	// were already read.
	d.exec(`CREATE TABLE days (n int PRIMARY KEY, day date NOT NULL); INSERT INTO days VALUES (1, '2026-01-01'), (5, '2026-01-02'), (7, '2026-01-02')`)
	r := d.openReader(d.newTap(Config{Table: "days", Cursor: []string{"day", "n"}, Poll: time.Millisecond}), nil)
	for _, step := range [][]string{
		{`SELECT`, "1", "5", "7"},
		{`INSERT INTO days VALUES (3, '2026-01-02'), (9, '2026-01-02')`, "3", "9"},
		{`BEGIN; SAVEPOINT s; UPDATE days SET day = '2026-01-02' WHERE n = 1; COMMIT`, "1"},
		{`INSERT INTO days VALUES (2, '2026-01-02'), (0, '2026-01-03')`, "2", "0"},
	} {
		d.exec(step[0])
		lines, _, err := d.readLines(r, len(step)-1)
		d.must(err)
		d.expectRows(lines, step[1:]...)
	}
}

func testLateCommits(d *testDatabase) {
	d.exec(`CREATE TABLE late (n serial PRIMARY KEY, at timestamptz NOT NULL DEFAULT now());
		CREATE TABLE counted (n int PRIMARY KEY); CREATE SEQUENCE free MINVALUE 0; SELECT nextval('free')`)
	const insert = `INSERT INTO late DEFAULT VALUES`
	other := connectAsOwner(d.T, d.server)
	wantStatus := fmt.Sprint("the transaction of process ", other.conn.PgConn().PID())

	// The other transaction has taken its timestamp but has not written yet, so no snapshot lists it.
	other.exec(`BEGIN`)
	d.exec(insert)
	tap := d.newTap(Config{Table: "late", Cursor: []string{"at"}, Poll: time.Millisecond})
	d.expectRows(d.readWhileBlocked(tap, d.openReader(tap, nil), 2, wantStatus, func() { other.exec(insert, `COMMIT`) }), "2", "1")

	// The other transaction has taken a sequence number but has no xid, and nothing links the sequence to the table. The
	// tap must wait for it, but not for a transaction that starts later.
	other.exec(`BEGIN`, `SELECT nextval('free')`)
	d.exec(`INSERT INTO counted VALUES (nextval('free'))`)
	tap = d.newTap(Config{Table: "counted"})
	d.expectRows(d.readWhileBlocked(tap, d.openReader(tap, nil), -1, wantStatus, func() {
		d.exec(`BEGIN`, `INSERT INTO counted VALUES (nextval('free'))`)
		other.exec(`INSERT INTO counted VALUES (1)`, `COMMIT`)
	}), "1", "2")
}

func testRerunsReadOnlyNewRows(d *testDatabase) {
	d.exec(`CREATE TABLE runs (n int PRIMARY KEY, v int NOT NULL DEFAULT 0)`)
	cfg := Config{Table: "runs"}
	var history []byte
	replaced := 0
	run := func(sql string, want ...string) {
		d.Helper()
		d.exec(sql)
		tap := d.newTap(cfg).(stream.RereadTap)
		if unread, _ := tap.Unread(d.Context(), "", history); unread != (len(want) > 0) {
			d.Fatalf("after %s, Unread is %v", sql, unread)
		}
		r := d.openReader(tap.SkipHistory(history), nil)
		lines, pos, err := d.readLines(r, -1)
		d.must(err)
		d.expectRows(lines, want...)
		replaced += tap.(tableTap).Replaced("")
		history, _ = r.(stream.HistoryReader).ReadHistory(d.Context(), pos, true)
	}
	run(`SELECT`)
	run(`INSERT INTO runs VALUES (1), (2)`, "1", "2")
	run(`UPDATE runs SET v = 1 WHERE n = 2`)
	run(`INSERT INTO runs VALUES (3)`, "3")
	run(`VACUUM FULL runs`)
	run(`TRUNCATE runs; INSERT INTO runs VALUES (1), (4)`, "1", "4")
	run(`DROP TABLE runs; CREATE TABLE runs (v int NOT NULL, n int PRIMARY KEY); INSERT INTO runs VALUES (0, 2)`, "2")
	run(`CREATE TABLE staging (LIKE runs INCLUDING ALL); INSERT INTO staging VALUES (0, 2); INSERT INTO runs VALUES (0, 3)`, "3")
	run(`DROP TABLE runs; ALTER TABLE staging RENAME TO runs`, "2")
	cfg.Cursor = []string{"v"}
	run(`SELECT`, "2")
	if replaced != 4 {
		d.Errorf("the tap reports %d new starts, want 4", replaced)
	}

	for _, cursor := range [][]string{nil, {"n", "v"}} {
		cfg.Cursor = cursor
		run(`DROP TABLE runs; CREATE TABLE runs (n int PRIMARY KEY, v int NOT NULL DEFAULT 0) PARTITION BY RANGE (n);
			CREATE TABLE low PARTITION OF runs FOR VALUES FROM (0) TO (10); CREATE TABLE mid PARTITION OF runs FOR VALUES FROM (10) TO (20);
			CREATE TABLE spare (LIKE runs); REVOKE ALL ON low, spare FROM reader;
			INSERT INTO spare VALUES (3, 0); INSERT INTO runs VALUES (1), (11)`, "1", "11")
		run(`UPDATE low SET v = 1;
			CREATE TABLE high PARTITION OF runs FOR VALUES FROM (20) TO (30); INSERT INTO runs VALUES (21)`, "21")
		run(`VACUUM FULL low`)
		run(`TRUNCATE low; INSERT INTO runs VALUES (2)`, "2", "11", "21")
		run(`DROP TABLE low; ALTER TABLE runs ATTACH PARTITION spare FOR VALUES FROM (0) TO (10)`, "3", "11", "21")
		run(`DROP TABLE spare; TRUNCATE mid`)
	}
}

// testLockedPartition truncates and refills a partition while the tap already has its snapshot, and is waiting for
// the lock.
func testLockedPartition(d *testDatabase) {
	d.exec(`CREATE TABLE halves (n int PRIMARY KEY) PARTITION BY RANGE (n); CREATE TABLE front PARTITION OF halves FOR VALUES FROM (0) TO (10);
		CREATE TABLE back PARTITION OF halves DEFAULT; INSERT INTO halves VALUES (1), (11)`)
	_, pos := d.openAndRead(Config{Table: "halves"}, nil, -1)
	d.exec(`BEGIN`, `TRUNCATE front; INSERT INTO front VALUES (2)`)
	tap := d.newTap(Config{Table: "halves"})
	d.expectRows(d.readWhileBlocked(tap, d.openReader(tap, pos), -1, "has not finished its response", func() {
		d.exec(`DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.005); END LOOP; END $$`, `COMMIT`)
	}), "2", "11")
}

func testLag(d *testDatabase) {
	d.exec(`CREATE TABLE behind (n int PRIMARY KEY); INSERT INTO behind SELECT generate_series(1, 500)`)
	lag := func(pos stream.Position) int64 {
		lag, err := d.newTap(Config{Table: "behind"}).(stream.LagTap).Lag(d.Context(), "", pos)
		d.must(err)
		return lag.Behind
	}
	_, pos := d.openAndRead(Config{Table: "behind"}, nil, 100)
	d.exec(`INSERT INTO behind VALUES (501)`)
	if all, some := lag(nil), lag(pos); all != 501 || some != 401 {
		d.Errorf("the lag is %d at the start and %d after 100 rows", all, some)
	}
	d.exec(`INSERT INTO behind SELECT generate_series(502, 20000)`, `ANALYZE behind`)
	if estimate := lag(pos); estimate < 19000 || estimate > 21000 {
		d.Errorf("19,900 rows are estimated as %d", estimate)
	}
}

func testOversizedRowIsSkipped(d *testDatabase) {
	d.exec(`CREATE TABLE large (n int PRIMARY KEY, v text); INSERT INTO large VALUES (1, ''), (2, repeat('x', 2000)), (3, '')`)
	r := d.openReader(d.newTap(Config{Table: "large", Cursor: []string{"n"}, Poll: time.Hour, Block: true, RecordMax: 1000}), nil)
	var tally badinput.Counter
	bodies, _ := d.readRecords(tally.NewContext(d.Context(), slog.New(slog.DiscardHandler), nil), r, 3)
	d.expectRows([]string{bodies[0], bodies[2]}, "1", "3")
	if n, reason := tally.Stats(); n != 1 || bodies[1] != "" || !strings.Contains(reason, `n = ["2"]`) {
		d.Errorf("%d rows were set aside: %s", n, reason)
	}
}

// testOperatorsOutsideSearchPath uses a cursor whose type has its comparison operators outside the search path.
func testOperatorsOutsideSearchPath(d *testDatabase) {
	d.exec(`CREATE SCHEMA far; GRANT USAGE ON SCHEMA far TO reader; CREATE EXTENSION citext SCHEMA far; CREATE DOMAIN label AS far.citext;
		CREATE TABLE cased (n int UNIQUE NOT NULL, code far.citext PRIMARY KEY, label label, parity int);
		INSERT INTO cased SELECT n, c || n, c, n % 2 FROM generate_series(1, 600) n, substr('aBcDAb', n % 6 + 1, 1) c`)
	for _, order := range []string{"code", "label,n", "parity,code"} {
		lines, _ := d.openAndRead(Config{Table: "cased", Cursor: strings.Split(order, ",")}, nil, 601)
		d.expectRows(lines, d.queryStrings(`SELECT n::text AS t FROM cased ORDER BY `+order)...)
	}
}

func testLetterCaseOfColumns(d *testDatabase) {
	d.exec(`CREATE TABLE spelled ("Id" int PRIMARY KEY, n int NOT NULL, "Ab" int, "AB" int); INSERT INTO spelled VALUES (7, 1, 0, 0)`)
	// A name that has always matched its lower-case form leaves the field as it is.
	lines, _ := d.openAndRead(Config{Table: "spelled", Cursor: []string{"N", "id"}}, nil, 1)
	if want := `{"id":7,"n":1,"Ab":0,"AB":0}`; !slices.Equal(lines, []string{want}) {
		d.Errorf("got %q, want %s", lines, want)
	}
	settings := &postgresconfig.LookupSettings{URL: connector.URL("postgres://reader:hidden@" + d.server.Addr + "/postgres"), Table: "spelled"}
	for column, want := range map[string]string{"ID": `{"Id":7,`, "ab": `it has the columns "Ab" and "AB", which both match "ab"`} {
		lookup, err := Driver{}.OpenLookup(settings, column, false)
		d.must(err)
		var got string
		if err := lookup.Select(d.Context(), []string{"7"}, func(_ int, row []byte) error { got = string(row); return nil }); err != nil {
			got = err.Error()
		}
		if lookup.Close(); !strings.Contains(got, want) {
			d.Errorf("a lookup by %s got %s, want %s", column, got, want)
		}
	}
}

func testOrderingWarnings(d *testDatabase) {
	d.exec(`CREATE DOMAIN wall AS timestamp; CREATE SEQUENCE cached CACHE 9;
		CREATE TABLE risky (n serial PRIMARY KEY, at timestamptz UNIQUE, local wall UNIQUE, given int UNIQUE);
		INSERT INTO risky VALUES (1, now(), now(), 1); CREATE TABLE copied AS TABLE risky; CREATE VIEW shown AS TABLE copied;
		INSERT INTO pg_subscription_rel VALUES (1, 'copied'::regclass, 'r', NULL)`)
	for _, c := range []struct{ table, cursor, warning string }{
		{"risky", "n", ""},
		{"risky", "at", ""},
		{"risky", "local", "no time zone"},
		{"risky", "given", "sequence=cached"},
		{"copied", "at", "logical replication"},
		{"shown", "at", "logical replication"},
		{"shown", "at", "a view"},
	} {
		d.log.Reset()
		d.openAndRead(Config{Table: c.table, Cursor: []string{c.cursor}, Poll: time.Hour}, nil, 1)
		if log := d.log.String(); !strings.Contains(log, c.warning) || c.warning == "" && strings.Contains(log, "remedy") {
			d.Errorf("%+v: the log has %q", c, log)
		}
	}
}

func testReaderSurvivesOutages(d *testDatabase) {
	d.exec(`SET synchronous_commit = on`, `CREATE TABLE steady (n int PRIMARY KEY); INSERT INTO steady SELECT generate_series(1, 2000)`)
	want := d.queryStrings(`SELECT n::text FROM steady s ORDER BY s.n`)
	tap := d.newTap(Config{Table: "steady"})
	r := d.openReader(tap, nil)
	lines, _, err := d.readLines(r, 10)
	d.must(err)
	d.server.Freeze()
	lines = append(lines, d.readWhileBlocked(tap, r, 500, "has not finished its response", d.server.Thaw)...)
	d.exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'reader'`)
	d.must(d.conn.Close(d.Context()))
	d.server.Kill()
	lines = append(lines, d.readWhileBlocked(tap, r, -1, "table steady: the server cannot be reached (connection refused): check", d.server.Start)...)
	d.expectRows(lines, want...)
}
