package lookup

import (
	"database/sql"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"weir/internal/connector"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/sqlite/sqliteconfig"
	"weir/stream"
)

// equalityCase is a SQL column with a single value, together with keys that must match it and keys that must not.
type equalityCase struct {
	column, value  string
	equal, unequal []string
}

func (e equalityCase) createSQL(table string) string {
	return fmt.Sprintf("CREATE TABLE %[1]s (id %s); INSERT INTO %[1]s VALUES (%[3]s)", table, e.column, e.value)
}

// check looks up all keys in one query, and verifies that exactly the equal ones match.
func (e equalityCase) check(t *testing.T, s *Spec) {
	t.Helper()
	table, err := Open(s, "", 0, discardLogger)
	must(t, err)
	defer table.(*cachedTable).db.Close()
	rows, err := table.Find(t.Context(), slices.Sorted(slices.Values(slices.Concat(e.equal, e.unequal))))
	got := slices.Sorted(maps.Keys(rows.byKey))
	if err != nil || !slices.Equal(got, slices.Sorted(slices.Values(e.equal))) {
		t.Errorf("%s of %q equals %q (%v), want %q", e.value, e.column, got, err, e.equal)
	}
}

func TestSQLiteDecidesWhatIsEqual(t *testing.T) {
	path := filepath.Join(t.TempDir(), "types.db")
	db, err := sql.Open("sqlite", path)
	must(t, err)
	defer db.Close()
	for i, e := range []equalityCase{
		{"text COLLATE NOCASE", "'Ann'", []string{"Ann", "ann", "ANN"}, []string{"ann "}},
		{"text COLLATE NOCASE PRIMARY KEY", "'Ann'", []string{"Ann", "ann"}, []string{"bob"}},
		{"text COLLATE RTRIM", "'ab  '", []string{"ab", "ab "}, []string{"AB"}},
		{"text", "'1.1'", []string{"1.1"}, []string{"1.10"}},
		{"integer PRIMARY KEY", "0", []string{"0", "00", "0.0"}, []string{"x", "true", `"x"`}},
		{"real", "7", []string{"7", "7.0", "7.00"}, []string{"7.5"}},
		{"numeric", "'1.50'", []string{"1.5", "1.50"}, []string{"15"}},
		{"", "0", []string{"0", "0.0"}, []string{"x", "false", "[]"}},
		{"blob", "x'10ff'", []string{"10ff", "10FF"}, []string{"10"}},
		{"blob", "x'10'", []string{"10"}, []string{"16"}},
	} {
		table := fmt.Sprint("t", i)
		_, err := db.Exec(e.createSQL(table))
		must(t, err)
		e.check(t, &Spec{Key: ".id", SQLite: &sqliteconfig.LookupSettings{File: path, Table: table}})
	}
}

// checkPostgresTypes runs as part of TestRowsOfPostgres, because a server takes a second to start.
func checkPostgresTypes(t *testing.T, url string) {
	conn, err := pgx.Connect(t.Context(), url)
	must(t, err)
	defer conn.Close(t.Context())
	_, err = conn.Exec(t.Context(), `CREATE EXTENSION citext; CREATE DOMAIN email AS citext CHECK (VALUE LIKE '%@%');
		CREATE COLLATION loose (provider = icu, locale = 'und-u-ks-level1', deterministic = false);
		CREATE TYPE "Mood" AS ENUM ('sad', 'ok'); CREATE DOMAIN mood AS "Mood";
		CREATE VIEW broken AS SELECT id, 1 / (id - 7) AS ratio FROM users`)
	must(t, err)
	spec := func(table string) *Spec {
		return &Spec{Key: ".id", Postgres: &postgresconfig.LookupSettings{URL: connector.URL(url), Table: table}}
	}
	const uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
	for i, e := range []equalityCase{
		{"citext PRIMARY KEY", "'Ann'", []string{"Ann", "ann", "ANN"}, []string{"bob"}},
		{"email", "'Ann@x'", []string{"ann@X"}, []string{"ann"}},
		{"text COLLATE loose", "'José'", []string{"jose", "José"}, []string{"josh"}},
		{"text", `'a\"{,}'`, []string{`a\"{,}`}, []string{"NULL", `\`}},
		{"char(4)", "'ab'", []string{"ab", "ab ", "ab  "}, []string{"a", "ab  c"}},
		{"varchar(2)", "'ab'", []string{"ab"}, []string{"abc", "ab "}},
		{"smallint", "7", []string{"7", "007", " 7"}, []string{"70000", "7.5", "x"}},
		{"numeric(5, 2)", "1.5", []string{"1.5", "1.50", "15E-1"}, []string{"1.501", "1e999999", "0x1p2", "x"}},
		{"real", "1.1", []string{"1.1", "1.10"}, []string{"1e99"}},
		{"uuid", "'" + uuid + "'", []string{uuid, "A0EEBC999C0B4EF8BB6D6BB9BD380A11", "{" + uuid + "}"}, []string{"{" + uuid, "x"}},
		{"timestamptz", "'2026-03-01 12:00Z'", []string{"2026-03-01T12:00:00Z", "2026-03-01T14:00:00+02:00"}, []string{"2026-02-30", "soon"}},
		{"inet", "'::1'", []string{"::1", "0:0:0:0:0:0:0:1"}, []string{"-", "::2"}},
		{"mood", "'ok'", []string{"ok"}, []string{"OK", "sad"}},
		{"boolean", "true", []string{"true"}, []string{"false", "maybe"}},
		{"jsonb", `'"a"'`, []string{"a"}, []string{"b"}},
		{"int[]", "'{1,2}'", []string{"[1,2]"}, []string{"1"}},
	} {
		table := fmt.Sprint("t", i)
		_, err := conn.Exec(t.Context(), e.createSQL(table))
		must(t, err)
		e.check(t, spec(table))
	}
	broken, err := Open(spec("broken"), "", 0, discardLogger)
	must(t, err)
	if _, err := lookUpRow(t, broken, "7"); stream.ExitCode(err) != 65 {
		t.Errorf("a view that divides by zero gives %v, want exit code 65", err)
	}
}
