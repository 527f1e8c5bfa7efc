package table_test

import (
	"database/sql"
	"fmt"
	"net"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/postgres"
	"weir/internal/connector/store/storetest"
	"weir/internal/connector/table"
	"weir/internal/failure/exitcode"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/stream"
)

// postgresFixture is a Postgres database with a role named loader, which has only the privileges that a test grants.
type postgresFixture struct {
	*sql.DB
	url string // connects as loader
}

const plainTableSQL = "CREATE TABLE t (id bytea, line int, body text, PRIMARY KEY (id, line)); GRANT INSERT ON t TO loader; "

// openSink empties the database, runs setupSQL, and opens a sink.
func (db postgresFixture) openSink(t *testing.T, setupSQL string, cfg table.Config) stream.Sink {
	t.Helper()
	execSQL(t, db.DB, "DROP SCHEMA public CASCADE; CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO loader; "+setupSQL)
	s, err := postgres.NewSink(db.url, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func TestPostgresTables(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	server := servertest.Postgres(t)
	db := postgresFixture{openSQL(t, "pgx", server.URL()), server.URL() + "?role=loader&sslmode=disable"}
	execSQL(t, db.DB, "CREATE ROLE loader")
	t.Run("trials", db.testErrorAttribution)
	t.Run("values", db.testOverlongValuesAreRejected)
	t.Run("kinds of tables", db.testDedupInEachKindOfTable)
	t.Run("names and upsert", db.testNameCaseAndUpsertKey)
	t.Run("rows without SELECT", db.testRowsAreFoundWithoutSelect)
	t.Run("timeouts", db.testStatementTimeouts)

	_, port, _ := net.SplitHostPort(server.Addr)
	user := "postgres://weir:" + servertest.PostgresPassword + "@"
	for _, address := range []string{
		user + "/postgres?host=" + server.Dir + "&port=" + port,
		user + url.QueryEscape(server.Dir) + ":" + port + "/postgres",
		user + servertest.FreeAddr() + "," + server.Addr + "/postgres",
		fmt.Sprintf("host=%s port=%s user=weir password='%s' dbname=postgres", server.Dir, port, servertest.PostgresPassword),
	} {
		if err := (postgresFixture{db.DB, address}).openSink(t, "", table.Config{Table: "t"}).Write(t.Context(), storetest.NumberedRecords(0, 1), stream.Seen{}); err != nil {
			t.Errorf("%s: %v", address, err)
		}
	}
}

func pgTriggerSQL(body string) string {
	return `CREATE FUNCTION f() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql AS $$ BEGIN ` + body + `; RETURN new; END $$;
		CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()`
}

func (db postgresFixture) testErrorAttribution(t *testing.T) {
	raise := func(code string) func(string) string {
		return func(when string) string {
			return pgTriggerSQL("IF " + when + " THEN RAISE 'no' USING ERRCODE = '" + code + "'; END IF")
		}
	}
	all := append(triggerCases("40001", raise("40001")), []attributionCase{
		{"a check's code for all", raise("23514")("true"), "a b", "", "", "a b"},
		{"the code of a missing right", raise("42501")("new.body = 'x'"), "a x", "a", "x", ""},
		{"all fail a check", "ALTER TABLE t ADD CHECK (body = '')", "a b", "", "a b", ""},
		{"a column that nobody fills", "ALTER TABLE t ADD n int NOT NULL", "a b", "", "", "a b"},
		{"a policy", "ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t FOR INSERT WITH CHECK (body <> 'x')", "a x b", "a b", "x", ""},
		{"a sequence", "ALTER TABLE t ADD n int GENERATED ALWAYS AS IDENTITY (MAXVALUE 2)", "a b|c d", "a b", "", "c d"},
		{"the server times out first", raise("P0001")("current_setting('statement_timeout') <> '25s' OR current_setting('lock_timeout') <> '20s'"),
			"a", "a", "", ""},
		{"a deferred constraint", "ALTER TABLE t ADD UNIQUE (body) DEFERRABLE INITIALLY DEFERRED", "a b a c", "a b c", "a", ""},
	}...)
	all = append(all, afterTriggerCases(raise("P0001"), func(when string) string {
		return strings.NewReplacer("f()", "late()", "g BEFORE", "h AFTER").Replace(raise("P0001")(when))
	})...)
	for _, tc := range all {
		table := plainTableSQL
		if tc.tableConfig().Upsert != nil {
			table = "CREATE TABLE t (body text); GRANT ALL ON t TO loader;"
		}
		tc.run(t, db.DB, func(prepare string) stream.Sink { return db.openSink(t, table+prepare, tc.tableConfig()) })
	}
}

// testOverlongValuesAreRejected checks that a value that a plain INSERT would reject becomes a dead letter, whether the
// sink uses COPY, INSERT or upsert.
func (db postgresFixture) testOverlongValuesAreRejected(t *testing.T) {
	const types = `CREATE DOMAIN zip AS varchar(2); CREATE DOMAIN zip2 AS zip; CREATE DOMAIN zips AS char(2)[]; CREATE DOMAIN bits AS bit(2);
		CREATE TYPE pair AS (z zip); CREATE TABLE t (id bytea, line int, PRIMARY KEY (id, line)); GRANT ALL ON t TO loader;`
	for kind, form := range map[string]string{"zip2": "%s", "zip[]": "{%s}", "zips": "{%s}", "char(2)": "%s", "bit(2)": "%s", "bits": "%s", "pair": "(%s)"} {
		for _, mode := range []struct {
			lines  int
			upsert []string
			key    string
		}{{1, nil, ""}, {postgres.MinCopyRows, nil, ""}, {1, []string{"k"}, "; ALTER TABLE t DROP id, DROP line, ADD UNIQUE (k)"}} {
			cfg := table.Config{Table: "t", Columns: []table.Column{{Name: "k"}, {Name: "v", JSON: "v"}}, Upsert: mode.upsert}
			s := db.openSink(t, types+"ALTER TABLE t ADD k text, ADD v "+kind+mode.key, cfg)
			good, bad, f := fmt.Sprintf(`{"v":"`+form+`"}`, "10"), fmt.Sprintf(`{"v":"`+form+`"}`, "101"), new(deliveryOutcome)
			f.deliver(t, s, blockOf(append(slices.Repeat([]string{good}, mode.lines), bad)...))
			if got := queryString(t, db.DB, "SELECT count(*) FROM t"); got != fmt.Sprint(mode.lines) || !slices.Equal(f.dead, []string{bad}) {
				t.Errorf("%s, %v: %s rows, %+v", kind, mode, got, f)
			}
			_ = s.Close()
		}
	}
}

func (db postgresFixture) testRowsAreFoundWithoutSelect(t *testing.T) {
	db.openSink(t, plainTableSQL, table.Config{Table: "t"})
	for want := range int64(2) {
		if got, err := (postgres.Driver{}).CountRows(t.Context(), db.url, "t", 1); got != want || err != nil {
			t.Errorf("got %d rows and the error %v, want %d", got, err, want)
		}
		execSQL(t, db.DB, fmt.Sprintf("INSERT INTO t VALUES ('', %d, '')", want))
	}
}

// testDedupInEachKindOfTable checks that a record is stored once however often it is delivered, even if the sink has
// only the INSERT privilege.
func (db postgresFixture) testDedupInEachKindOfTable(t *testing.T) {
	const view = plainTableSQL + "CREATE VIEW v AS SELECT * FROM t; GRANT INSERT ON v TO loader; "
	for _, tc := range []struct{ table, prepare string }{
		{"t", plainTableSQL},
		{"t", plainTableSQL + "CREATE UNIQUE INDEX ON t (body)"},
		{"t", strings.Replace(plainTableSQL, "line))", "line) DEFERRABLE INITIALLY DEFERRED)", 1)},
		{"t", strings.Replace(plainTableSQL, "line))", "line, body)) PARTITION BY LIST (body)", 1) + "CREATE TABLE p PARTITION OF t DEFAULT"},
		{"t", plainTableSQL + "CREATE TABLE log (body text); CREATE RULE r AS ON INSERT TO t DO ALSO INSERT INTO log VALUES (new.body)"},
		{"v", view},
		{"v", view + "CREATE RULE r AS ON INSERT TO v DO INSTEAD INSERT INTO t VALUES (new.id, new.line, new.body)"},
		{"v", view + strings.Replace(pgTriggerSQL("INSERT INTO t VALUES (new.*)"), "BEFORE INSERT ON t", "INSTEAD OF INSERT ON v", 1)},
	} {
		s := db.openSink(t, tc.prepare, table.Config{Table: tc.table})
		rs := append(blockOf(numberedJSONLines(postgres.MinCopyRows)...), storetest.NumberedRecords(0, 4)...)
		for _, some := range [][]stream.Record{rs[:3], rs[1:], rs[4:]} {
			if err := s.Write(t.Context(), some, stream.Seen{}); err != nil {
				t.Errorf("%s: %v", tc.prepare, err)
			}
		}
		if got := queryString(t, db.DB, "SELECT count(*) FROM t"); got != fmt.Sprint(postgres.MinCopyRows+4) {
			t.Errorf("%s: %s rows", tc.prepare, got)
		}
	}
}

func (db postgresFixture) testNameCaseAndUpsertKey(t *testing.T) {
	const grant = `; CREATE TABLE weir_seen (sink text, source text, seen bytea, PRIMARY KEY (sink, source));
		GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO loader`
	cfg := table.Config{Table: "Public.Orders", Columns: []table.Column{{Name: "OrderID", JSON: "n"}, {Name: "Raw"}}, Upsert: []string{"OrderID"}}
	for prepare, filled := range map[string]string{
		`CREATE TABLE Orders (OrderID int UNIQUE, Raw text)`:                                        `Orders`,
		`CREATE TABLE Orders (OrderID int); CREATE TABLE "Orders" ("OrderID" int UNIQUE, raw text)`: `"Orders"`,
		`CREATE TABLE Orders (OrderID int UNIQUE DEFERRABLE, Raw text)`:                             "",
	} {
		err := db.openSink(t, prepare+grant, cfg).Write(t.Context(), blockOf(numberedJSONLines(2)...), stream.Seen{Bytes: []byte("x")})
		if filled == "" {
			if stream.ExitCode(err) != exitcode.Config || !strings.Contains(err.Error(), "NOT DEFERRABLE") {
				t.Errorf("%s: %v", prepare, err)
			}
		} else if got := queryString(t, db.DB, "SELECT count(*) + (SELECT count(*) FROM weir_seen) FROM "+filled); err != nil || got != "4" {
			t.Errorf("%s: %s rows, want two with the dedup set and the watermark of weir_seen; %v", prepare, got, err)
		}
	}
}

// testStatementTimeouts uses a trigger that cancels its statement as a timeout would: after 50 rows of one statement,
// and always for the line x.
func (db postgresFixture) testStatementTimeouts(t *testing.T) {
	s := db.openSink(t, plainTableSQL+"ALTER TABLE t ADD at timestamptz DEFAULT statement_timestamp();"+pgTriggerSQL(`
		IF new.body = 'x' OR (SELECT count(*) FROM t WHERE at = new.at) >= 50 THEN PERFORM pg_cancel_backend(pg_backend_pid()), pg_sleep(60); END IF`),
		table.Config{Table: "t"})
	f := new(deliveryOutcome)
	f.deliver(t, s, blockOf(numberedJSONLines(200)...))
	f.deliver(t, s, blockOf("a", "x"))
	rows := reflect.ValueOf(s).Elem().FieldByName("maxStatementRows").Int()
	if got := queryString(t, db.DB, "SELECT count(*) FROM t"); got != "201" || !slices.Equal(f.dead, []string{"x"}) || rows > 150 {
		t.Errorf("%s rows, %+v, and statements of %d rows", got, f, rows)
	}
}
