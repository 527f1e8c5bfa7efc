package table_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"weir/internal/connector/postgres"
	"weir/internal/connector/sqlite"
	"weir/internal/connector/store/storetest"
	"weir/internal/connector/table"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/stream"
)

// recordsWithHeaders returns a record of two lines with headers, and a record of one line without any.
func recordsWithHeaders() []stream.Record {
	rs := storetest.NumberedRecords(0, 2)
	rs[0].Body, rs[0].Header = []byte("a\nb"), map[string]string{"host": "h", "line": "7"}
	rs[1].Body, rs[1].Header = []byte("c"), nil
	return rs
}

const wantHeaderRows = "a h 7,b h 7,c - -"

func TestSQLiteHeaderColumns(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	s := newSQLiteSink(path, "t", table.Column{Name: "host", Header: "host"}, table.Column{Name: "raw"}, table.Column{Name: "start", Header: "line"})
	for range 2 {
		if err := s.Write(t.Context(), recordsWithHeaders(), stream.Seen{}); err != nil {
			t.Fatal(err)
		}
	}
	rows, err := openSQL(t, "sqlite", path).Query(`SELECT raw || ' ' || coalesce(host, '-') || ' ' || coalesce(start, '-') FROM t ORDER BY raw`)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for rows.Next() {
		var row string
		if err := rows.Scan(&row); err != nil {
			t.Fatal(err)
		}
		got = append(got, row)
	}
	if err := rows.Close(); err != nil || strings.Join(got, ",") != wantHeaderRows {
		t.Errorf("the table has %q, %v, want %s", got, err, wantHeaderRows)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	other := newSQLiteSink(path, "t", table.Column{Name: "nosuch", Header: "host"})
	if err := other.Write(t.Context(), recordsWithHeaders(), stream.Seen{}); stream.ExitCode(err) != 78 || !strings.Contains(err.Error(), "nosuch") {
		t.Errorf("a column that is not there: %v", err)
	}
	if err := other.Close(); err != nil {
		t.Error(err)
	}
}

// A table that the sink creates has text columns. An existing table may have any type that the header can be cast to.
func TestPostgresHeaderColumns(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Postgres(t)
	conn, err := pgx.Connect(t.Context(), server.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if _, err := conn.Exec(t.Context(), `CREATE TABLE typed (id bytea, line int, raw varchar(9), host text, start bigint, PRIMARY KEY (id, line))`); err != nil {
		t.Fatal(err)
	}
	columns := []table.Column{{Name: "host", Header: "host"}, {Name: "raw"}, {Name: "start", Header: "line"}}
	for _, table := range []string{"made", "typed"} {
		s, err := newPostgresSink(server.URL(), table, columns...)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := s.Write(t.Context(), recordsWithHeaders(), stream.Seen{}); err != nil {
				t.Fatal(err)
			}
		}
		rows, err := conn.Query(t.Context(), `SELECT concat_ws(' ', raw, coalesce(host, '-'), coalesce(start::text, '-')) FROM `+table+` ORDER BY raw`)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := pgx.CollectRows(rows, pgx.RowTo[string]); err != nil || strings.Join(got, ",") != wantHeaderRows {
			t.Errorf("table %s has %q, %v, want %s", table, got, err, wantHeaderRows)
		}
		bad := recordsWithHeaders()[:1]
		bad[0].ID.Seq, bad[0].Header = 9, map[string]string{"line": "x"}
		if err := s.Write(t.Context(), bad, stream.Seen{}); stream.IsPoison(err) != (table == "typed") {
			t.Errorf("table %s, a header of another type: %v", table, err)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
	other, err := newPostgresSink(server.URL(), "typed", slices.Concat(columns, []table.Column{{Name: "nosuch", Header: "x"}})...)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if err := other.Write(t.Context(), recordsWithHeaders(), stream.Seen{}); stream.ExitCode(err) != 78 || !strings.Contains(err.Error(), "it has no column nosuch") {
		t.Errorf("a column that is not there: %v", err)
	}
}

// typedLines are lines of JSON, with the values that each database should store in the columns id, name, ok, price and
// tags. An empty expectation means that the line produces no row.
var typedLines = []struct{ line, sqlite, postgres string }{
	{`{"user": {"id": 7, "name": "é\\\""}, "ok": true, "price": 1.50, "tags": [1, "x"]}`,
		`7 integer|é\" text|1 integer|1.5 real|[1, "x"] text`, `7|é\"|t|1.5|[1, "x"]`},
	{`{"user": {"id": "8"}, "ok": null}`, `8 text|NULL null|NULL null|NULL null|NULL null`, `8||||`},
	{`{"user.id": -9, "user": 1, "price": 1e2, "tags": "a"}`, `-9 integer|NULL null|NULL null|100.0 real|a text`, `-9|||100|"a"`},
	{`{"user": {"id": 12345678901234567890}}`, `12345678901234567890 text|NULL null|NULL null|NULL null|NULL null`, ""},
	{`{"user": {"id": 10, "name": {}}, "price": ""}`, `10 integer|{} text|NULL null| text|NULL null`, `10|{}|||`},
	{`{"user": 1`, "", ""},
	{`null`, "", ""},
}

var typedColumns = []table.Column{{Name: "id", JSON: "user.id"}, {Name: "name", JSON: "user.name"}, {Name: "ok", JSON: "ok"},
	{Name: "price", JSON: "price"}, {Name: "tags", JSON: "tags"}}

// writeTypedLines writes typedLines as one record, twice. Each Write must reject lines with an error that contains
// wantError.
func writeTypedLines(t *testing.T, s stream.Sink, wantError string) {
	t.Helper()
	r := storetest.NumberedRecords(0, 1)
	var lines []string
	for _, l := range typedLines {
		lines = append(lines, l.line)
	}
	r[0].Body = []byte(strings.Join(lines, "\n"))
	for range 2 {
		err := s.Write(t.Context(), r, stream.Seen{})
		if !stream.IsPoison(err) || !strings.Contains(err.Error(), wantError) {
			t.Fatalf("got %v, want a dead letter for %s", err, wantError)
		}
	}
}

func TestSQLiteJSONColumns(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	db := openSQL(t, "sqlite", path)
	s := newSQLiteSink(path, "t", typedColumns...)
	defer s.Close()
	writeTypedLines(t, s, "needs a JSON object")
	for i, want := range typedLines {
		var got []string
		for _, c := range typedColumns {
			var text string
			find := `SELECT ifnull(` + c.Name + `, 'NULL') || ' ' || typeof(` + c.Name + `) FROM t WHERE weir_line = ?`
			if err := db.QueryRow(find, i).Scan(&text); err == nil {
				got = append(got, text)
			}
		}
		if strings.Join(got, "|") != want.sqlite {
			t.Errorf("%s: got %s, want %s", want.line, strings.Join(got, "|"), want.sqlite)
		}
	}
}

// A line that does not fit a column's type becomes a dead letter, with the error of Postgres as its reason.
func TestPostgresJSONColumns(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Postgres(t)
	conn, err := pgx.Connect(t.Context(), server.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if _, err := conn.Exec(t.Context(), `CREATE TABLE t (weir_id bytea, weir_line int, id bigint, name varchar(9), ok boolean, price numeric, tags jsonb,
		PRIMARY KEY (weir_id, weir_line))`); err != nil {
		t.Fatal(err)
	}
	s, err := newPostgresSink(server.URL(), "t", typedColumns...)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	writeTypedLines(t, s, "out of range for type bigint")
	for i, want := range typedLines {
		rows, _ := conn.Query(t.Context(), `SELECT concat_ws('|', id, coalesce(name, ''), coalesce(left(ok::text, 1), ''),
			coalesce(trim_scale(price)::text, ''), coalesce(tags::text, '')) FROM t WHERE weir_line = $1`, i)
		got, err := pgx.CollectRows(rows, pgx.RowTo[string])
		if err != nil || strings.Join(got, ",") != want.postgres {
			t.Errorf("%s: got %s, %v, want %s", want.line, got, err, want.postgres)
		}
	}
}

func newSQLiteSink(path, name string, columns ...table.Column) stream.Sink {
	return sqlite.NewSink(path, table.Config{Table: name, Columns: columns})
}

func newPostgresSink(url, name string, columns ...table.Column) (stream.Sink, error) {
	return postgres.NewSink(url, table.Config{Table: name, Columns: columns})
}
