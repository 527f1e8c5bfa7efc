package sqlite

import (
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/store/storetest"
	"weir/internal/connector/table"
	"weir/internal/failure/health"
	"weir/internal/tier"
	"weir/stream"
)

func sqliteURL(path string) string { return (&url.URL{Scheme: "file", Path: path}).String() }

// querySortedColumn runs a query that selects one column, and returns its values in sorted order.
func querySortedColumn(t *testing.T, path, query string) []string {
	t.Helper()
	db, err := sql.Open("sqlite", path)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	rs, err := db.QueryContext(t.Context(), query)
	if err != nil {
		t.Fatal(err)
	}
	defer rs.Close()
	var all []string
	for rs.Next() {
		var s string
		if err := rs.Scan(&s); err != nil {
			t.Fatal(err)
		}
		all = append(all, s)
	}
	if err := rs.Err(); err != nil {
		t.Fatal(err)
	}
	slices.Sort(all)
	return all
}

func sqliteExec(t *testing.T, path, text string) {
	t.Helper()
	db, err := sql.Open("sqlite", path)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if _, err := db.ExecContext(t.Context(), text); err != nil {
		t.Fatal(err)
	}
}

func openSQLite(t *testing.T, path, tableName string) stream.Sink {
	s := NewSink(path, table.Config{Table: tableName})
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func TestSink(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a 100% odd?name#.db")
	sqliteExec(t, sqliteURL(path), `CREATE TABLE lines (id, line, body CHECK (body <> 'bad'), at DEFAULT CURRENT_TIMESTAMP, UNIQUE (id, line))`)
	storetest.Run(t, storetest.Store{
		Open:  func(*testing.T) stream.Sink { return openSQLite(t, path, "lines") },
		Bad:   "bad",
		Lines: func(t *testing.T) []string { return querySortedColumn(t, sqliteURL(path), "SELECT body FROM lines") },
	})
}

func TestSinkStoresBinaryAsBlob(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	s := openSQLite(t, path, "t")
	rs := storetest.NumberedRecords(0, 3)
	rs[0].Body, rs[1].Body, rs[2].Body = []byte("é"), []byte("a\x00b"), []byte("\xff")
	if err := s.Write(t.Context(), rs, stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	want := []string{"blob 610062", "blob FF", "text C3A9"}
	if got := querySortedColumn(t, path, "SELECT typeof(body) || ' ' || hex(body) FROM t"); !slices.Equal(got, want) {
		t.Errorf("the table has %q, want %q", got, want)
	}
}

// A table that is dropped during a run is created again.
func TestSinkRecreatesDroppedTable(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	s := openSQLite(t, path, "t")
	for i := range 2 {
		if i > 0 {
			sqliteExec(t, path, "DROP TABLE t")
		}
		if err := s.Write(t.Context(), storetest.NumberedRecords(i, i+1), stream.Seen{}); err != nil {
			t.Fatal(err)
		}
		if got := querySortedColumn(t, path, "SELECT body FROM t"); !slices.Equal(got, storetest.NumberedBodies(i, i+1)) {
			t.Errorf("the table has %q, want %q", got, storetest.NumberedBodies(i, i+1))
		}
	}
}

// The sink waits while another connection writes to or reads from the database.
func TestSinkWaitsForLockedDatabase(t *testing.T) {
	tier.Slow(t)
	for name, lockSQL := range map[string]string{"writes": "BEGIN EXCLUSIVE", "reads": "BEGIN; SELECT * FROM t"} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "x.db")
			s := openSQLite(t, path, "t")
			if err := s.Write(t.Context(), storetest.NumberedRecords(0, 10), stream.Seen{}); err != nil {
				t.Fatal(err)
			}
			db, err := sql.Open("sqlite", path)
			if err != nil {
				t.Fatal(err)
			}
			defer db.Close()
			db.SetMaxOpenConns(1)
			if _, err := db.ExecContext(t.Context(), lockSQL); err != nil {
				t.Fatal(err)
			}
			for range 2 {
				if err := s.Write(t.Context(), storetest.NumberedRecords(10, 20), stream.Seen{}); stream.ExitCode(err) != 75 {
					t.Errorf("error %v, want a Retry", err)
				}
			}
			if _, err := db.ExecContext(t.Context(), "COMMIT"); err != nil {
				t.Fatal(err)
			}
			if err := s.Write(t.Context(), storetest.NumberedRecords(10, 20), stream.Seen{}); err != nil {
				t.Fatal(err)
			}
			if got := querySortedColumn(t, path, "SELECT body FROM t"); !slices.Equal(got, storetest.NumberedBodies(0, 20)) {
				t.Errorf("the table has %q", got)
			}
		})
	}
}

func TestSinkMisconfigured(t *testing.T) {
	dir := t.TempDir()
	text, good := filepath.Join(dir, "text"), filepath.Join(dir, "x.db")
	if err := os.WriteFile(text, []byte(strings.Repeat("no database\n", 100)), 0o600); err != nil {
		t.Fatal(err)
	}
	sqliteExec(t, good, "CREATE TABLE nokey (id, line, body); CREATE TABLE nobody (id, line, UNIQUE (id, line)); CREATE VIEW v AS SELECT 1")
	const needs = ": the sink needs a table with its columns, id BLOB, line INTEGER, and a unique key of these two"
	for _, tc := range []struct{ path, tableName, want string }{
		{text, "t", "file is not a database (26)"},
		{dir, "t", "unable to open database file (14)"},
		{dir + "/no/x.db", "t", "the directory " + dir + "/no does not exist: make it first"},
		{good, "nokey", "SQL logic error: ON CONFLICT clause does not match any PRIMARY KEY or UNIQUE constraint (1)" + needs},
		{good, "nobody", "SQL logic error: table nobody has no column named body (1)" + needs},
		{good, "v", "SQL logic error: cannot modify v because it is a view (1)" + needs},
	} {
		err := openSQLite(t, tc.path, tc.tableName).Write(t.Context(), storetest.NumberedRecords(0, 1), stream.Seen{})
		want := fmt.Sprintf("sqlite %s, table %s: %s", tc.path, tc.tableName, tc.want)
		if stream.ExitCode(err) != 78 || err.Error() != want {
			t.Errorf("error %v (%d), want %s", err, stream.ExitCode(err), want)
		}
	}
}

// A database that is moved or removed while the sink has it open is created again, so no row ends up in a lost file.
func TestSinkRecreatesMovedDatabase(t *testing.T) {
	for _, mode := range []string{"delete", "wal"} {
		dir := t.TempDir()
		path := filepath.Join(dir, "x.db")
		sqliteExec(t, sqliteURL(path), "PRAGMA journal_mode = "+mode)
		r := storetest.NewDedupSink(t, openSQLite(t, path, "t"))
		write := func(lo, hi int) {
			t.Helper()
			if err := r.WriteNew(t.Context(), storetest.NumberedRecords(lo, hi)); err != nil {
				t.Fatal(err)
			}
		}
		write(0, 10)
		if err := os.Rename(path, path+".old"); err != nil {
			t.Fatal(err)
		}
		write(10, 20)
		if got := querySortedColumn(t, sqliteURL(path), "SELECT body FROM t"); !slices.Equal(got, storetest.NumberedBodies(10, 20)) {
			t.Errorf("%s: the new one has %q", mode, got)
		}
		for _, name := range []string{path, path + "-wal", path + "-shm"} {
			_ = os.Remove(name) // some of the files do not exist
		}
		write(20, 30)
		if got := querySortedColumn(t, sqliteURL(path), "SELECT body FROM t"); !slices.Equal(got, storetest.NumberedBodies(20, 30)) {
			t.Errorf("%s: the newest one has %q", mode, got)
		}
	}
}

func TestSinkFollowsSymlinks(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "x.db")
	sqliteExec(t, path, "PRAGMA journal_mode = wal")
	if err := errors.Join(os.Symlink("x.db", dir+"/file"), os.Symlink(".", dir+"/dir")); err != nil {
		t.Fatal(err)
	}
	for i, link := range []string{"/file", "/dir/x.db", "/dir/file"} {
		if err := openSQLite(t, dir+link, "t").Write(t.Context(), storetest.NumberedRecords(i, i+1), stream.Seen{}); err != nil {
			t.Errorf("%s: %v", link, err)
		}
	}
	if got := querySortedColumn(t, path, "SELECT body FROM t"); !slices.Equal(got, storetest.NumberedBodies(0, 3)) {
		t.Errorf("the table has %q", got)
	}
}

// Corruption may have destroyed acked rows, so the error must stop the run instead of moving the sink to another node.
func TestCorruptDatabaseStopsRun(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	s := openSQLite(t, path, "t")
	if err := errors.Join(s.Write(t.Context(), storetest.NumberedRecords(0, 9), stream.Seen{}), s.Close()); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	clear(data[100:]) // Keep only the file header.
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	err = openSQLite(t, path, "t").Write(t.Context(), storetest.NumberedRecords(9, 10), stream.Seen{})
	if _, stops := errors.AsType[*stream.ConfigError](err); !stops || health.IsLocal(err) {
		t.Errorf("stops %v, local %v: %v", stops, health.IsLocal(err), err)
	}
}

func TestSinkAsksForFullSync(t *testing.T) {
	s := openSQLite(t, filepath.Join(t.TempDir(), "x.db"), "t").(*sink)
	if err := s.ensureOpen(t.Context()); err != nil {
		t.Fatal(err)
	}
	var on bool
	if err := s.db.QueryRow("PRAGMA fullfsync").Scan(&on); err != nil || !on {
		t.Errorf("fullfsync is %t (%v), want true", on, err)
	}
}
