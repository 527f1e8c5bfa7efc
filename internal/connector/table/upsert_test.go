package table_test

import (
	"bytes"
	"database/sql"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"

	"weir/internal/connector/postgres"
	"weir/internal/connector/sqlite"
	"weir/internal/connector/store/storetest"
	"weir/internal/connector/table"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/stream"
)

func upsertConfig(name string, key ...string) table.Config {
	return table.Config{Table: name, Columns: []table.Column{{Name: "id", JSON: "id"}, {Name: "name", JSON: "name"}}, Upsert: key, Role: "p/out"}
}

// blockOf returns a single record that holds lines. Different lines give it a different ID.
func blockOf(lines ...string) []stream.Record {
	rs := storetest.NumberedRecords(0, 1)
	rs[0].Body = []byte(strings.Join(lines, "\n"))
	rs[0].ID.Sum = uint64(crc32.ChecksumIEEE(rs[0].Body))
	return rs
}

func openSQL(t testing.TB, driver, name string) *sql.DB {
	db, err := sql.Open(driver, name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}

func execSQL(t testing.TB, db *sql.DB, text string) {
	t.Helper()
	if _, err := db.Exec(text); err != nil {
		t.Fatal(err)
	}
}

func testUpsert(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink) {
	expectRows := func(query, want string) {
		t.Helper()
		var got string
		if err := db.QueryRow(`SELECT string_agg(x, ', ' ORDER BY x) FROM (` + query + `) AS q`).Scan(&got); err != nil || got != want {
			t.Errorf("%s: %q, %v, want %q", query, got, err, want)
		}
	}
	write := func(cfg table.Config, seen stream.Seen, lines ...string) error {
		s := open(cfg)
		defer s.Close()
		return s.Write(t.Context(), blockOf(lines...), seen)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const users = `SELECT id || ' ' || name || ' ' || note AS x FROM users`
	execSQL(t, db, `CREATE TABLE users (id integer UNIQUE, name text CHECK (name <> 'bad'), note text DEFAULT 'new')`)
	execSQL(t, db, `INSERT INTO users VALUES (1, 'old', 'mine')`)

	// The later line wins, even if the two write the key differently. Columns that the sink does not fill are preserved.
	must(write(upsertConfig("users", "id"), stream.Seen{}, `{"id":1,"name":"a"}`, `{"id":2,"name":"b"}`, `{"id":"1","name":"c"}`))
	expectRows(users, "1 c mine, 2 b new")

	// Lines without a key are rejected individually, as are lines that the table rejects.
	err := write(upsertConfig("users", "id"), stream.Seen{},
		`{"id":2,"name":"d"}`, `{"name":"x"}`, `{"id":"","name":"y"}`, `{"id":2,"name":"bad"}`, `{"id":3,"name":"e"}`)
	if !stream.IsPoison(err) {
		t.Errorf("lines without a key: %v", err)
	}
	expectRows(users, "1 c mine, 2 d new, 3 e new")

	for range 2 { // the sink creates this table, and all of its columns belong to the key
		must(write(upsertConfig("pairs", "id", "name"), stream.Seen{}, `{"id":1,"name":"a"}`, `{"id":1,"name":"b"}`, `{"id":1,"name":"a"}`))
	}
	expectRows(`SELECT id || name AS x FROM pairs`, "1a, 1b")

	err = write(upsertConfig("users", "name"), stream.Seen{}, `{"id":9,"name":"z"}`)
	if stream.ExitCode(err) != 78 || !strings.Contains(err.Error(), "unique key of name") {
		t.Errorf("a key that is not unique: %v", err)
	}

	// A restarted sink of the same role loads the dedup set, and a sink of another role does not.
	for _, seen := range []stream.Seen{{Bytes: []byte("gone")}, {Bytes: []byte("a\x00"), Whole: true}, {Bytes: []byte("\xffb")}} {
		seen.Source = 7
		must(write(upsertConfig("users", "id"), seen, `{"id":3,"name":"e"}`))
	}
	for role, want := range map[string]string{"p/out": "a\x00\xffb", "p/other": ""} {
		cfg := upsertConfig("users", "id")
		cfg.Role = role
		s := open(cfg)
		if got, err := s.Load(t.Context(), 7); err != nil || string(got) != want {
			t.Errorf("%s has seen %q, %v, want %q", role, got, err, want)
		}
		must(s.Close())
	}
}

// testRejectedBlockRedelivery covers a block with a rejected line that is delivered again, because the sink died before
// it reported that line. The block must not overwrite later rows, and must report the same lines, even if the table
// would accept them by then.
func testRejectedBlockRedelivery(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink) {
	write := func(rs []stream.Record) error {
		s := open(upsertConfig("again", "id"))
		defer s.Close()
		return s.Write(t.Context(), rs, stream.Seen{Source: 7, Bytes: []byte("x")})
	}
	execSQL(t, db, `CREATE TABLE again (id integer UNIQUE, name text UNIQUE); INSERT INTO again VALUES (9, 'taken')`)
	early := blockOf(`{"id":1,"name":"early"}`, `{"id":2,"name":"taken"}`, `{"id":3,"name":"only"}`, `[]`)
	first := write(early)
	deadLetters := func(err error) (all string) {
		failed, _ := errors.AsType[stream.FailedLines](err)
		for _, l := range failed {
			all += fmt.Sprintf("%d %s: %v\n", l.Index, l.Body, l.Err)
		}
		return all
	}
	if !regexp.MustCompile(`^1 .*taken.*constraint.*\n3 \[\]: .*JSON object.*\n$`).MatchString(deadLetters(first)) {
		t.Fatalf("error %v with the lines %q, want the second and the fourth, each with its reason", first, deadLetters(first))
	}
	if err := write(blockOf(`{"id":1,"name":"late"}`)); err != nil {
		t.Fatal(err)
	}
	for _, change := range []string{`SELECT 1`, `DELETE FROM again WHERE id = 9`} {
		execSQL(t, db, change)
		if err := write(append(blockOf(`{"id":4,"name":"new"}`), early...)); !stream.IsPoison(err) {
			t.Errorf("after %s, beside another record: %v, want a Poison", change, err)
		}
		if err := write(early); !stream.IsPoison(err) || deadLetters(err) != deadLetters(first) {
			t.Errorf("after %s: %q, want %q", change, deadLetters(err), deadLetters(first))
		}
		var got string
		if err := db.QueryRow(`SELECT string_agg(name, ' ' ORDER BY id) FROM again WHERE id < 9`).Scan(&got); err != nil || got != "late only" {
			t.Errorf("after %s the table has %q, %v, want late only", change, got, err)
		}
	}
}

func TestSQLiteUpsert(t *testing.T) {
	tier.Slow(t)
	path := filepath.Join(t.TempDir(), "x.db")
	db, open := openSQL(t, "sqlite", path), func(cfg table.Config) stream.Sink { return sqlite.NewSink(path, cfg) }
	testUpsert(t, db, open)
	testUpsertWithoutColumns(t, db, open)
	testRejectedBlockRedelivery(t, db, open)
	testLargeDedupSet(t, db, open)
	testReplayOrder(t, db, open)
	testReplaySpellings(t, db, open, sqliteSpellings)
	testEntriesAreDeleted(t, db, open)
	testLateLines(t, db, open)
	testWhichTablesAllowOvertaking(t, db, open)
}

func TestPostgresUpsert(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	url := servertest.Postgres(t).URL()
	db := openSQL(t, "pgx", url)
	open := func(url string, cfg table.Config) stream.Sink {
		s, err := postgres.NewSink(url, cfg)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	openAsOwner := func(cfg table.Config) stream.Sink { return open(url, cfg) }
	testUpsert(t, db, openAsOwner)
	testUpsertWithoutColumns(t, db, openAsOwner)
	testPostgresKeysWithoutColumns(t, db, openAsOwner)
	testRejectedBlockRedelivery(t, db, openAsOwner)
	testLargeDedupSet(t, db, openAsOwner)
	testReplayOrder(t, db, openAsOwner)
	testReplaySpellings(t, db, openAsOwner, postgresSpellings)
	testEntriesAreDeleted(t, db, openAsOwner)
	testLateLines(t, db, openAsOwner)
	testWhichTablesAllowOvertaking(t, db, openAsOwner)
	testPostgresReplay(t, db, openAsOwner)

	// A user who has privileges only on the table itself can still load it, and is warned of the risk.
	execSQL(t, db, `CREATE ROLE loader; GRANT SELECT, INSERT, UPDATE ON users TO loader`)
	var log bytes.Buffer
	cfg := upsertConfig("users", "id")
	cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	separator := map[bool]string{true: "&", false: "?"}[strings.Contains(url, "?")]
	s := open(url+separator+"role=loader", cfg)
	defer s.Close()
	err := s.Write(t.Context(), blockOf(`{"id":1,"name":"z"}`), stream.Seen{Source: 7, Bytes: []byte("x")})
	if err != nil || !strings.Contains(log.String(), "weir_seen") {
		t.Errorf("without rights on weir_seen: %v, and the log has %q", err, &log)
	}
	if s.(overtakableSink).AllowsOvertaking(t.Context()) {
		t.Error("without rights on weir_seen, records may overtake")
	}
}
