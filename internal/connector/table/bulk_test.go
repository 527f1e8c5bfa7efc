package table_test

import (
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/postgres"
	"weir/internal/connector/table"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/stream"
)

// numberedJSONLines returns n lines of JSON, each with its index in the field "n".
func numberedJSONLines(n int) (lines []string) {
	for i := range n {
		lines = append(lines, fmt.Sprintf(`{"n":%d}`, i))
	}
	return lines
}

func queryString(t *testing.T, db *sql.DB, query string) (got string) {
	t.Helper()
	if err := db.QueryRow(query).Scan(&got); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return got
}

// testBulkWrites writes blocks that are large enough for COPY in Postgres, and for multi-row statements in SQLite.
func testBulkWrites(t *testing.T, db *sql.DB, idType string, open func(table string, columns ...table.Column) stream.Sink) {
	execSQL(t, db, `CREATE TABLE bulk (id `+idType+`, line integer, n integer CHECK (n <> 100), PRIMARY KEY (id, line))`)
	s := open("bulk", table.Column{Name: "n", JSON: "n"})
	const summarySQL = `SELECT count(*) || ' rows of ' || count(DISTINCT id) || ', wrong: ' || count(CASE WHEN n <> line THEN 1 END) FROM bulk`

	// Blocks and single lines share statements, and some records are delivered twice.
	rs := slices.Concat(blockOf(numberedJSONLines(99)...), blockOf(numberedJSONLines(1)...), blockOf(numberedJSONLines(70)...), blockOf(numberedJSONLines(31)...))
	for _, some := range [][]stream.Record{rs[:3], rs} {
		if err := s.Write(t.Context(), some, stream.Seen{}); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := queryString(t, db, summarySQL), "201 rows of 4, wrong: 0"; got != want {
		t.Errorf("%s, want %s", got, want)
	}

	// Each rejected line has its own reason, whether the table or the sink rejects it.
	execSQL(t, db, `DELETE FROM bulk`)
	lines := numberedJSONLines(table.MaxBatchRows + 300)
	lines[200], lines[201], lines[table.MaxBatchRows+1] = "x", "{", "[]"
	for range 2 {
		err := s.Write(t.Context(), blockOf(lines...), stream.Seen{})
		failed, _ := errors.AsType[stream.FailedLines](err)
		if !stream.IsPoison(err) || len(failed) != 4 {
			t.Fatalf("error %v with %d lines, want a Poison of 4", err, len(failed))
		}
		for k, index := range []int{100, 200, 201, table.MaxBatchRows + 1} {
			if l := failed[k]; l.Index != index || string(l.Body) != lines[index] || strings.Contains(l.Err.Error(), "constraint") != (k == 0) {
				t.Errorf("line %d, %q, is refused with %q; want line %d", l.Index, l.Body, l.Err, index)
			}
		}
		if got, want := queryString(t, db, summarySQL), fmt.Sprint(len(lines)-4, " rows of 1, wrong: 0"); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

func TestSQLiteBulk(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	db := openSQL(t, "sqlite", path)
	open := func(table string, columns ...table.Column) stream.Sink {
		s := newSQLiteSink(path, table, columns...)
		t.Cleanup(func() { _ = s.Close() })
		return s
	}
	testBulkWrites(t, db, "blob", open)

	// The conflict clauses of the table and of its triggers still apply.
	execSQL(t, db, `CREATE TABLE own (id, line, body UNIQUE ON CONFLICT IGNORE, UNIQUE (id, line)); CREATE TABLE last (one UNIQUE, body);
		CREATE TRIGGER note AFTER INSERT ON own BEGIN INSERT OR REPLACE INTO last VALUES (1, new.body); END`)
	if err := open("own").Write(t.Context(), blockOf("a", "b", "a", "c"), stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	if got := queryString(t, db, `SELECT string_agg(body, '' ORDER BY line) || (SELECT body FROM last) FROM own`); got != "abcc" {
		t.Errorf("the tables have %s, want abcc", got)
	}
}

func TestPostgresBulk(t *testing.T) {
	tier.In(t, tier.Gate)
	t.Parallel()
	url := servertest.Postgres(t).URL()
	db := openSQL(t, "pgx", url)
	openAs := func(url, table string, columns ...table.Column) stream.Sink {
		s, err := newPostgresSink(url, table, columns...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close() })
		return s
	}
	open := func(table string, columns ...table.Column) stream.Sink { return openAs(url, table, columns...) }
	testBulkWrites(t, db, "bytea", open)
	t.Run("COPY stores what INSERT does", func(t *testing.T) { testCopyMatchesInsert(t, db, open) })

	lines := blockOf(numberedJSONLines(postgres.MinCopyRows)...)
	for _, tc := range []struct{ table, prepare, want string }{
		{"viewed", `CREATE VIEW viewed AS SELECT * FROM base`, fmt.Sprint(postgres.MinCopyRows)},
		{"base", `ALTER TABLE base ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON base USING (true)`, fmt.Sprint(postgres.MinCopyRows)},
		{"base", `CREATE RULE r AS ON INSERT TO base DO INSTEAD NOTHING`, "0"},
	} {
		execSQL(t, db, `DROP TABLE IF EXISTS base CASCADE; DROP ROLE IF EXISTS loader; CREATE ROLE loader;
			CREATE TABLE base (id bytea, line int, body text, UNIQUE (id, line)); `+tc.prepare+`; GRANT SELECT, INSERT ON `+tc.table+` TO loader`)
		if err := openAs(url+"?role=loader", tc.table).Write(t.Context(), lines, stream.Seen{}); err != nil {
			t.Errorf("%s: %v", tc.prepare, err)
		}
		if got := queryString(t, db, `SELECT count(*) FROM base`); got != tc.want {
			t.Errorf("%s: %s rows, want %s", tc.prepare, got, tc.want)
		}
	}

	// COPY itself does not need a unique key, but without one a redelivered record would be stored twice.
	s := open("keyless")
	if err := s.Write(t.Context(), lines, stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	execSQL(t, db, `ALTER TABLE keyless DROP CONSTRAINT keyless_pkey`)
	if err := s.Write(t.Context(), lines, stream.Seen{}); stream.ExitCode(err) != 78 || !strings.Contains(err.Error(), "no unique key") {
		t.Errorf("a table that has lost its key: %v", err)
	}
}

// testCopyMatchesInsert writes each value twice, and expects the same result: once in a block that uses INSERT, and
// once in a block that uses COPY where that is safe.
func testCopyMatchesInsert(t *testing.T, db *sql.DB, open func(table string, columns ...table.Column) stream.Sink) {
	execSQL(t, db, `CREATE DOMAIN short AS varchar(2); CREATE TYPE mood AS ENUM ('up', 'down');
		CREATE FUNCTION mood(text) RETURNS mood LANGUAGE sql AS $$ SELECT 'down'::mood $$; CREATE CAST (text AS mood) WITH FUNCTION mood(text)`)
	for _, tc := range []struct{ kind, values, by string }{
		{"text", `"" null "\\N" "\\." "a\tb\nc\rd\\" "é\u00e9" 1.50 true {"a":"\n"}`, "COPY"},
		{"bytea", `"" null "\\x00" "\t" 1`, "COPY"},
		{"json", `"" null "a\\\n" 1e2 [1,{"a":"\t"}]`, "COPY"},
		{"jsonb", `"" null "a\\\n" 1e2 [1,{"a":"\t"}]`, "COPY"},
		{"numeric(5,2)", `"" null "1.005" 1e2`, "COPY"},
		{"boolean", `"" true "no" 1`, "COPY"},
		{"timestamp(0)", `"" "2026-01-02T03:04:05.6"`, "COPY"},
		{"int[]", `"{1,NULL}" null`, "COPY"},
		{"interval", `"" 1`, "COPY"},
		{"interval day", `1`, "COPY"},
		{"short", `"ab"`, "COPY"},
		{"mood", `"up"`, "INSERT"},
	} {
		execSQL(t, db, `DROP TABLE IF EXISTS typed; CREATE TABLE typed (id bytea, line int, v `+tc.kind+`, raw text,
			by text DEFAULT split_part(current_query(), ' ', 1), UNIQUE (id, line))`)
		var lines []string
		for value := range strings.FieldsSeq(tc.values) {
			lines = append(lines, "{\"v\":\t"+value+"}")
		}
		s := open("typed", table.Column{Name: "v", JSON: "v"}, table.Column{Name: "raw"})
		var got []string
		for _, times := range []int{1, postgres.MinCopyRows} {
			execSQL(t, db, `DELETE FROM typed`)
			if err := s.Write(t.Context(), blockOf(slices.Repeat(lines, times)...), stream.Seen{}); err != nil {
				t.Fatalf("%s: %v", tc.kind, err)
			}
			got = append(got, queryString(t, db, fmt.Sprint(`SELECT string_agg(quote_nullable(v::text) || raw, ' ' ORDER BY line) FROM typed WHERE line < `, len(lines))))
		}
		if by := queryString(t, db, `SELECT min(by) FROM typed`); got[0] != got[1] || by != tc.by {
			t.Errorf("%s: INSERT stores %q and %s stores %q; want the same by %s", tc.kind, got[0], by, got[1], tc.by)
		}
		_ = s.Close()
	}
}
