package lookup

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"

	"weir/internal/base/platform"
	"weir/internal/connector"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/sqlite/sqliteconfig"
	"weir/internal/expr/jq"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/stream"
)

var discardLogger = slog.New(slog.DiscardHandler)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// lookUpRow returns the row that matches a JSON value.
func lookUpRow(t *testing.T, table Table, value string) (string, error) {
	t.Helper()
	program, err := jq.Compile(".")
	must(t, err)
	m := program.NewMachine(maxKeyBytes)
	must(t, m.Load([]byte(value)))
	values, err := m.Run(t.Context(), 0)
	must(t, err)
	key, ok := AppendKey(nil, values[0])
	if !ok {
		return "", nil
	}
	rows, err := table.Find(t.Context(), []string{string(key)})
	return rows.Match(values[0], key), err
}

func expectRows(t *testing.T, table Table, rows map[string]string) {
	t.Helper()
	for value, want := range rows {
		if got, err := lookUpRow(t, table, value); got != want || err != nil {
			t.Errorf("%s matches %q (%v), want %q", value, got, err, want)
		}
	}
}

func openFile(t *testing.T, s *Spec, text string) (Table, error) {
	s.File = filepath.Join(t.TempDir(), "table")
	must(t, os.WriteFile(s.File, []byte(text), 0o600))
	must(t, os.Chtimes(s.File, time.Time{}, time.Now().Add(-time.Hour)))
	return Open(s, "", 0, discardLogger)
}

func TestKeysMatchByText(t *testing.T) {
	table, err := openFile(t, &Spec{CSV: true, Key: ".id"}, "\ufeffid;n\r\n7;a\r\n008;b\r\n;c\r\n;d\r\nnull;e\r\n10.0;f\r\n")
	must(t, err)
	seven := `{"id":"7","n":"a"}`
	expectRows(t, table, map[string]string{`7`: seven, `7.0`: seven, `"\u0037"`: seven, `8`: "", `""`: "", `null`: "", `[7]`: ""})
	expectRows(t, table, map[string]string{`10`: `{"id":"10.0","n":"f"}`, `"10"`: "", `1`: ""})

	table, err = openFile(t, &Spec{Key: "[.a, .b]"}, `{"a":1,"b":"23"}`+"\n\n"+`{"a":12,"b":3}`+"\n"+`{"a":1}`)
	must(t, err)
	expectRows(t, table, map[string]string{`["1",23]`: `{"a":1,"b":"23"}`, `[12,3]`: `{"a":12,"b":3}`, `[1,null]`: ""})
}

func TestCompositeKeysMatchByElement(t *testing.T) {
	const cells = "a,b\nPT,7.0\n1.10,2.50\n1.1,2.50\nPT,0.0000001\nES,\n,\n,\n"
	row := func(a, b string) string { return fmt.Sprintf(`{"a":%q,"b":%q}`, a, b) }
	for key, form := range map[string]string{"[.a, .b]": "[%s,%s]", "{a, b}": `{"b":%[2]s,"a":%[1]s}`, "[[.a], .b]": "[[%s],%s]"} {
		table, err := openFile(t, &Spec{CSV: true, Key: key}, cells)
		must(t, err)
		value := func(a, b string) string { return fmt.Sprintf(form, a, b) }
		expectRows(t, table, map[string]string{
			value(`"PT"`, `7`):     row("PT", "7.0"),
			value(`"PT"`, `"7.0"`): row("PT", "7.0"),
			value(`"PT"`, `"7"`):   "",
			value(`"PT"`, `1e-7`):  row("PT", "0.0000001"),
			value(`"1.10"`, `2.5`): row("1.10", "2.50"),
			value(`"1.1"`, `2.5`):  row("1.1", "2.50"),
			value(`"ES"`, `""`):    row("ES", ""),
			value(`"ES"`, `null`):  "",
			value(`""`, `""`):      "",
			`["PT",[7]]`:           "",
		})
	}
}

func TestEmptyKeysMatchNothing(t *testing.T) {
	rows := `{"id":1}` + "\n"
	for _, empty := range []string{`null`, `""`, `[]`, `{}`, `["",""]`, `{"a":[""]}`} {
		table, err := openFile(t, &Spec{Key: ".id"}, rows+strings.Repeat(`{"id":`+empty+"}\n", 2))
		must(t, err)
		expectRows(t, table, map[string]string{empty: ""})
	}
}

func TestSmallFractionsMatchTheirCells(t *testing.T) {
	table, err := openFile(t, &Spec{CSV: true, Key: ".id"}, "id\n0.0000001\n0.00000020\n")
	must(t, err)
	expectRows(t, table, map[string]string{`0.0000001`: `{"id":"0.0000001"}`, `2e-7`: `{"id":"0.00000020"}`, `"1e-7"`: ""})
}

func TestInvalidFilesAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"{\"id\":1}\n{\"id\":1.0}\n": "two rows have the key 1",
		"{\"no\":1}\n":               "has the key .id",
		"id,n\n1,2\n":                "add csv: true",
		"{\"id\":1}\n{\"id\":":       "row 2 of",
	} {
		if _, err := openFile(t, &Spec{Key: ".id"}, text); stream.ExitCode(err) != 65 || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q and exit code 65", text, err, want)
		}
	}
}

func TestRefreshIgnoresInvalidFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Spec{Key: ".id", Refresh: time.Minute}
		table, err := openFile(t, s, `{"id":1}`)
		must(t, err)
		go table.Run(t.Context())
		for _, text := range []string{`{"id":22}`, "{\"id\":1}\n{\"id\":1}"} {
			must(t, os.WriteFile(s.File, []byte(text), 0o600))
			time.Sleep(2 * s.Refresh) // synctest's fake clock
			expectRows(t, table, map[string]string{`1`: "", `22`: `{"id":22}`})
		}
	})
}

// writeSlowly writes a CSV file in place. It pauses in the middle of a row, and calls during at that point. It must run
// under synctest.
func writeSlowly(t *testing.T, path string, staysOpen bool, during func()) {
	t.Helper()
	w, err := os.Create(path)
	must(t, err)
	pause := minUnmodifiedTimeInPlace / 2
	if staysOpen {
		pause = 2 * writerWaitTimeout
		if !platform.IsOpenForWriting(path) {
			t.Skip("this system does not tell that a file is open")
		}
	}
	for _, text := range []string{"id,name\n", "1,", "B", "o"} {
		_, err = w.WriteString(text)
		must(t, err)
		must(t, os.Chtimes(path, time.Time{}, time.Now()))
		if !staysOpen {
			must(t, w.Close())
		}
		time.Sleep(pause)
		during()
		if !staysOpen {
			w, err = os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
			must(t, err)
		}
	}
	_, err = w.WriteString("b\n")
	must(t, errors.Join(err, w.Close(), os.Chtimes(path, time.Time{}, time.Now())))
	time.Sleep(2 * minUnmodifiedTimeInPlace)
}

func TestRefreshWaitsForTheWriter(t *testing.T) {
	for _, staysOpen := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := &Spec{CSV: true, Key: ".id", Refresh: 100 * time.Millisecond}
			table, err := openFile(t, s, "id,name\n1,Ann\n")
			must(t, err)
			go table.Run(t.Context())
			writeSlowly(t, s.File, staysOpen, func() { expectRows(t, table, map[string]string{`1`: `{"id":"1","name":"Ann"}`}) })
			expectRows(t, table, map[string]string{`1`: `{"id":"1","name":"Bob"}`})

			must(t, os.WriteFile(s.File+".new", []byte("id\n1\n"), 0o600))
			must(t, errors.Join(os.Chtimes(s.File+".new", time.Time{}, time.Now()), os.Rename(s.File+".new", s.File)))
			time.Sleep(minUnmodifiedTimeInPlace / 2) // A file that was renamed into place is complete.
			expectRows(t, table, map[string]string{`1`: `{"id":"1"}`})
		})
	}
}

func TestLinesWaitForTheFirstWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Spec{File: filepath.Join(t.TempDir(), "table"), CSV: true, Key: ".id"}
		var table Table
		writeSlowly(t, s.File, true, func() {
			var err error
			if table == nil {
				table, err = Open(s, "", 0, discardLogger)
				must(t, err)
			}
			_, err = lookUpRow(t, table, `1`)
			if _, retry := stream.RetryAfter(err); !retry {
				t.Errorf("half a table gives %v, want a retry", err)
			}
		})
		expectRows(t, table, map[string]string{`1`: `{"id":"1","name":"Bob"}`})
	})
}

// fakeDatabase has a row for every key, and records its queries.
type fakeDatabase struct{ queries []string }

func (e *fakeDatabase) Close() {}

func (e *fakeDatabase) Select(_ context.Context, keys []string, yield func(int, []byte) error) error {
	e.queries = append(e.queries, strings.Join(keys, ","))
	for i, key := range keys {
		if err := yield(i, fmt.Appendf(nil, `{"id":%q}`, key)); err != nil {
			return err
		}
	}
	return nil
}

func TestCacheQueriesOnlyUncachedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var source fakeDatabase
		c := &cachedTable{spec: &Spec{Refresh: 3 * time.Second}, db: &source}
		for _, keys := range [][]string{{"a", "b"}, {"b", "c"}, {"a", "c"}, {"a"}} {
			if rows, err := c.Find(t.Context(), keys); len(rows.byKey) != len(keys) {
				t.Errorf("%v: got %v, %v", keys, rows, err)
			}
			time.Sleep(time.Second) // synctest's fake clock
		}
		if want := []string{"a,b", "c", "a"}; !slices.Equal(source.queries, want) {
			t.Errorf("the queries were %v, want %v", source.queries, want)
		}
	})
}

const createUsersSQL = `CREATE TABLE users (id integer, "it's" text, team integer); INSERT INTO users VALUES (7, 'a''b', 1), (8, '9', 1)`

// checkUsers queries a database that has the table from createUsersSQL. typed is set if the columns have types.
func checkUsers(t *testing.T, s Spec, typed bool) {
	by := func(key string) Table {
		s.Key = key
		table, err := Open(&s, "", 0, discardLogger)
		must(t, err)
		t.Cleanup(table.(*cachedTable).db.Close)
		return table
	}
	seven, eight := `{"id":7,"it's":"a'b","team":1}`, `{"id":8,"it's":"9","team":1}`
	padded := ""
	if typed {
		padded = seven
	}
	expectRows(t, by(".id"), map[string]string{`7`: seven, `"8"`: eight, `"007"`: padded, `"x"`: "", `7.5`: "", `1e30`: "", `[7]`: ""})
	expectRows(t, by(`."it's"`), map[string]string{`"a'b"`: seven, `9`: eight, `"' OR ''='"`: "", `"\u0000"`: ""})
	if _, err := lookUpRow(t, by(".team"), "1"); stream.ExitCode(err) != 65 || !strings.Contains(err.Error(), "two rows have the key 1") {
		t.Errorf("a repeated key gives %v", err)
	}
}

func TestRowsOfSQLite(t *testing.T) {
	for _, create := range []string{createUsersSQL, strings.NewReplacer(" integer", "", " text", "").Replace(createUsersSQL)} {
		path := filepath.Join(t.TempDir(), "a b?.db")
		db, err := sql.Open("sqlite", filepath.Join(filepath.Dir(path), "new"))
		must(t, err)
		_, err = db.Exec(create)
		must(t, err)
		must(t, db.Close())
		must(t, os.Rename(filepath.Join(filepath.Dir(path), "new"), path))
		checkUsers(t, Spec{SQLite: &sqliteconfig.LookupSettings{File: path, Table: "users"}}, create == createUsersSQL)
	}
}

func TestBlobOfSQLiteMatchesItsHex(t *testing.T) {
	path := filepath.Join(t.TempDir(), "users.db")
	db, err := sql.Open("sqlite", path)
	must(t, err)
	_, err = db.Exec(`CREATE TABLE users (id blob PRIMARY KEY); INSERT INTO users VALUES (x'00ff')`)
	must(t, err)
	must(t, db.Close())
	table, err := Open(&Spec{Key: ".id", SQLite: &sqliteconfig.LookupSettings{File: path, Table: "users"}}, "", 0, discardLogger)
	must(t, err)
	expectRows(t, table, map[string]string{`"00ff"`: `{"id":"00ff"}`, `"zz"`: ""})
}

func TestRowsOfPostgres(t *testing.T) {
	tier.Slow(t)
	server := servertest.Postgres(t)
	conn, err := pgx.Connect(t.Context(), server.URL())
	must(t, err)
	_, err = conn.Exec(t.Context(), createUsersSQL)
	must(t, err)
	must(t, conn.Close(t.Context()))
	s := Spec{Key: ".id", Postgres: &postgresconfig.LookupSettings{URL: connector.URL(server.URL()), Table: "public.users"}}
	checkUsers(t, s, true)
	checkPostgresTypes(t, server.URL())

	server.Kill()
	table, err := Open(&s, "", 0, discardLogger)
	must(t, err)
	_, err = lookUpRow(t, table, "7")
	if _, retry := stream.RetryAfter(err); !retry {
		t.Errorf("an outage gives %v, want a retry", err)
	}
}
