package postgres

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"weir/internal/connector/store/storetest"
	"weir/internal/connector/table"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/stream"
)

func TestSink(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	server := servertest.Postgres(t)
	exec := func(t *testing.T, sql string) {
		t.Helper()
		c, err := pgx.Connect(t.Context(), server.URL())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(t.Context())
		if _, err := c.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	queryColumn := func(t *testing.T, sql string) []string {
		t.Helper()
		c, err := pgx.Connect(t.Context(), server.URL())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(t.Context())
		rs, err := c.Query(t.Context(), sql)
		if err != nil {
			t.Fatal(err)
		}
		all, err := pgx.CollectRows(rs, pgx.RowTo[string])
		if err != nil {
			t.Fatal(err)
		}
		slices.Sort(all)
		return all
	}
	open := func(t *testing.T, url, tableName string) stream.Sink {
		t.Helper()
		s, err := NewSink(url, table.Config{Table: tableName})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close() })
		return s
	}
	t.Run("suite", func(t *testing.T) {
		storetest.Run(t, storetest.Store{
			Open:  func(*testing.T) stream.Sink { return open(t, server.URL(), "lines") },
			Lines: func(t *testing.T) []string { return queryColumn(t, "SELECT body FROM lines") },
			Bad:   "a NUL \x00",
			Kill:  server.Kill, Start: server.Start, Freeze: server.Freeze, Thaw: server.Thaw,
		})
	})

	t.Run("types", func(t *testing.T) {
		for kind, tc := range map[string]struct{ good, shown, bad string }{
			"json":        {`{"a":  1}`, `{"a":  1}`, `{"a"`},
			"jsonb":       {`{"a":  1}`, `{"a": 1}`, `{"a"`},
			"varchar(10)": {"short", "short", "longer than ten"},
			"text":        {"é", "é", "no UTF-8 \xff"},
			"bytea":       {"\x00\xff", `\x00ff`, ""},
		} {
			exec(t, "DROP TABLE IF EXISTS typed; CREATE TABLE typed (id bytea, line int, at timestamptz DEFAULT now(), body "+kind+", UNIQUE (id, line))")
			s := open(t, server.URL(), "public.typed")
			rs := storetest.NumberedRecords(0, 2)
			rs[0].Body, rs[1].Body = []byte(tc.good), []byte(tc.bad)
			if err := s.Write(t.Context(), rs[:1], stream.Seen{}); err != nil {
				t.Errorf("%s: %v", kind, err)
			}
			if err := s.Write(t.Context(), rs[1:], stream.Seen{}); tc.bad != "" && stream.ExitCode(err) != 65 {
				t.Errorf("%s: error %v, want a Poison", kind, err)
			}
			if got := queryColumn(t, "SELECT body::text FROM typed WHERE body::text <> '\\x'"); !slices.Equal(got, []string{tc.shown}) {
				t.Errorf("%s: the table has %q, want %q", kind, got, tc.shown)
			}
		}
	})

	// However many lines of a block are bad, the others become rows, and only the bad ones become dead letters.
	t.Run("many bad lines", func(t *testing.T) {
		var lines, good []string
		for i := range 1000 {
			if lines = append(lines, fmt.Sprintf("order %d caf\xe9", i)); i%2 == 0 {
				lines[i] = fmt.Sprintf("order %d", i)
				good = append(good, lines[i])
			}
		}
		rs := storetest.NumberedRecords(0, 1)
		rs[0].Body = []byte(strings.Join(lines, "\n"))
		err := open(t, server.URL(), "many").Write(t.Context(), rs, stream.Seen{})
		if !stream.IsPoison(err) || !strings.HasPrefix(err.Error(), "line 2 of the record: ") {
			t.Errorf("error %v, want a Poison of line 2 and others", err)
		}
		slices.Sort(good)
		if got := queryColumn(t, "SELECT body FROM many"); !slices.Equal(got, good) {
			t.Errorf("the table has %d rows, want %d", len(got), len(good))
		}
	})

	// Sinks that find the table missing at the same moment all write to the one that gets created.
	t.Run("made by all at once", func(t *testing.T) {
		for round := range 5 {
			tableName := fmt.Sprintf("race%d", round)
			var g errgroup.Group
			for i := range 8 {
				s := open(t, server.URL(), tableName)
				g.Go(func() error { return s.Write(t.Context(), storetest.NumberedRecords(i, i+1), stream.Seen{}) })
			}
			if err := g.Wait(); err != nil {
				t.Fatal(err)
			}
			if got := queryColumn(t, "SELECT body FROM "+tableName); !slices.Equal(got, storetest.NumberedBodies(0, 8)) {
				t.Errorf("the table has %q", got)
			}
		}
	})

	// A connection pooler may run each transaction on a different connection, so the sink must not rely on session state.
	// A named prepared statement would be left behind on a connection that other clients use.
	t.Run("nothing is left in the session", func(t *testing.T) {
		exec(t, "ALTER ROLE weir SET synchronous_commit = off")
		defer exec(t, "ALTER ROLE weir RESET synchronous_commit")
		s := open(t, server.URL(), "pooled").(*sink)
		for i := range 3 {
			if err := s.Write(t.Context(), storetest.NumberedRecords(i, i+1), stream.Seen{}); err != nil {
				t.Fatal(err)
			}
		}
		var statements int
		var durable string
		err := s.conn.QueryRow(t.Context(), "SELECT (SELECT count(*) FROM pg_prepared_statements), current_setting('synchronous_commit')", pgx.QueryExecModeExec).Scan(&statements, &durable)
		if err != nil || statements != 0 || durable != "off" {
			t.Errorf("%d statements are prepared, synchronous_commit is %s, %v", statements, durable, err)
		}
	})

	// A table that is dropped during a run is created again, and one that was replaced is inspected again.
	t.Run("dropped", func(t *testing.T) {
		s := open(t, server.URL(), "dropped")
		for i, between := range []string{"", "DROP TABLE dropped", "DROP TABLE dropped; CREATE TABLE dropped (id bytea, line int, body bytea, UNIQUE (id, line))"} {
			if between != "" {
				exec(t, between)
			}
			if err := s.Write(t.Context(), storetest.NumberedRecords(i, i+1), stream.Seen{}); err != nil {
				t.Fatalf("after %q: %v", between, err)
			}
			if got := queryColumn(t, "SELECT convert_from(body::bytea, 'UTF8') FROM dropped"); !slices.Equal(got, storetest.NumberedBodies(i, i+1)) {
				t.Errorf("after %q the table has %q, want %q", between, got, storetest.NumberedBodies(i, i+1))
			}
		}
		exec(t, "DROP TABLE dropped; CREATE TABLE dropped (id bytea, line int, body int)")
		if err := s.Write(t.Context(), storetest.NumberedRecords(4, 5), stream.Seen{}); stream.ExitCode(err) != 78 || !strings.Contains(err.Error(), "its column body is of type integer") {
			t.Errorf("error %v (%d), want that it is no table for us", err, stream.ExitCode(err))
		}
	})

	t.Run("misconfigured", func(t *testing.T) {
		exec(t, `CREATE TABLE nokey (id bytea, line int, body text); CREATE TABLE nobody (id bytea, line int);
			CREATE TABLE number (id bytea, line int, body int); CREATE TABLE noid (body text); CREATE SCHEMA closed;
			CREATE ROLE guest LOGIN PASSWORD 'guest'`)
		prefix := "postgres at " + server.Addr + ", table "
		wrong := strings.Replace(server.URL(), servertest.PostgresPassword, "s3cret-canary", 1)
		guest := strings.Replace(server.URL(), "weir:"+servertest.PostgresPassword, "guest:guest", 1)
		for _, tc := range []struct{ url, tableName, want string }{
			{wrong, "x", prefix + `x: password authentication failed for user "weir" (SQLSTATE 28P01)`},
			{server.URL() + "x", "x", prefix + `x: database "postgresx" does not exist (SQLSTATE 3D000)`},
			{server.URL(), "nokey", prefix + "nokey: it has no unique key of id and line (SQLSTATE 42P10)"},
			{server.URL(), "nobody", prefix + "nobody: it has no column body: it needs id bytea, line integer, body text"},
			{server.URL(), "number", prefix + "number: its column body is of type integer: it must be text, varchar, json, jsonb or bytea"},
			{server.URL(), "noid", prefix + `noid: column "id" of relation "noid" does not exist (SQLSTATE 42703)`},
			{guest, "closed.x", prefix + "closed.x: permission denied for schema closed (SQLSTATE 42501)"},
		} {
			err := open(t, tc.url, tc.tableName).Write(t.Context(), storetest.NumberedRecords(0, 1), stream.Seen{})
			if stream.ExitCode(err) != 78 || err.Error() != tc.want {
				t.Errorf("error %v (%d), want %s", err, stream.ExitCode(err), tc.want)
			}
			if strings.Contains(fmt.Sprint(err), "s3cret-canary") {
				t.Errorf("error %v shows the password", err)
			}
		}
	})
}

func TestSinkURLErrorHidesPassword(t *testing.T) {
	_, err := NewSink("postgres://weir:s3cret-canary@host:no/db", table.Config{Table: "x"})
	if stream.ExitCode(err) != 78 || strings.Contains(err.Error(), "canary") {
		t.Errorf("error %v (%d)", err, stream.ExitCode(err))
	}
}
