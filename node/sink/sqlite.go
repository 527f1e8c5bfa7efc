package sink

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"

	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"weir/stream"
)

// SQLite is a sink that makes each line of a record a row of a table of the database in the file at path, with the
// columns that Postgres has. It makes file and table where there are none. A table of yours needs these columns and a
// unique index on (id, line). A body that is no text (not UTF-8, or with a NUL) is a BLOB.
//
// The ack: the rows are committed with synchronous = EXTRA, so they survive a power cut. A record that comes twice is
// there once, also where several sinks of one machine write to the file. The sink keeps the journal mode of the
// database; with journal_mode = wal others can read meanwhile.
//
// The sink waits for a full disk, and for a database that another process locks. A row that the table refuses (a
// CHECK) is a stream.Poison; of a block only that line is. So is a row that a trigger refuses while others go in. If none goes in,
// the error is a stream.Defer, and in the end a *stream.ConfigError.
func SQLite(path, table string, columns ...Column) stream.Sink {
	return OpenSQLite(path, TableConfig{Table: table, Columns: columns})
}

// OpenSQLite is SQLite with all settings. It opens the file when the first record comes.
func OpenSQLite(path string, of TableConfig) stream.Sink {
	s := &sqliteTable{
		path: path, schema: shapeOf(of), progress: progress{role: of.Role, kept: len(of.Upsert) > 0},
		table: `"` + of.Table + `"`, name: fmt.Sprintf("sqlite %s, table %s", path, of.Table),
	}
	s.trials = newTrials(s, &s.progress, of)
	return s
}

// busyMillis is how long SQLite itself waits for another that writes, in milliseconds: as long as
// the longest pause between two tries of a Write.
const busyMillis = 1000

// cacheKiB is the size of SQLite's cache of pages. It holds what a Write of 4 MiB changes; a transaction that outgrows it syncs
// its journal early, and locks readers out from then on.
const cacheKiB = 12 << 10

type sqliteTable struct {
	schema
	path  string
	table string // quoted
	name  string // in errors

	trials   // has Load and Write
	progress progress

	db   *sql.DB     // of one connection; nil: not open
	file os.FileInfo // of the path when db was opened
	wal  string      // the path of the file that has what is committed at first; "": there is none
}

func (s *sqliteTable) transact(ctx context.Context, apart bool, do func(transaction) error) error {
	return lookAgain(s.db != nil, func() error { return s.try(ctx, apart, s.fields.skipping(do)) })
}

func (s *sqliteTable) try(ctx context.Context, apart bool, do func(transaction) error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	err := s.open(ctx)
	if err == nil {
		err = s.there()
	}
	if err == nil {
		err = s.write(ctx, apart, do)
	}
	switch {
	case err == nil:
		return s.there()
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case isJudged(err):
		return err
	}
	return s.judge(err)
}

// there is a stream.Retry where others have moved or removed the file, or the one with what is committed and not in
// it yet: rows would go where nobody finds them.
func (s *sqliteTable) there() error {
	now, err := os.Stat(s.path)
	if err == nil && s.wal != "" {
		_, err = os.Stat(s.wal)
	}
	if err == nil && os.SameFile(now, s.file) {
		return nil
	}
	_ = s.Close() // the next try makes anew what is gone
	return stream.Retry(0, fmt.Errorf("%s: the file was moved or removed while the sink had it open: it is made anew", s.name))
}

// open opens the database where it is not, and readies the table.
func (s *sqliteTable) open(ctx context.Context) error {
	if s.db != nil {
		return nil
	}
	if _, err := os.Stat(filepath.Dir(s.path)); errors.Is(err, fs.ErrNotExist) { // SQLite only says that it is unable to open the file
		return &stream.ConfigError{Err: fmt.Errorf("%s: the directory %s does not exist: make it first", s.name, filepath.Dir(s.path))}
	}
	pragmas := []string{fmt.Sprintf("busy_timeout(%d)", busyMillis), fmt.Sprintf("cache_size(-%d)", cacheKiB), "synchronous(EXTRA)"}
	q := url.Values{"_pragma": pragmas, "_txlock": {"immediate"}}
	db, err := sql.Open("sqlite", (&url.URL{Scheme: "file", Path: s.path, RawQuery: q.Encode()}).String())
	if err != nil {
		return err
	}
	db.SetMaxOpenConns(1)
	_, err = db.ExecContext(ctx, s.create(s.table, "BLOB", ""))
	if err == nil { // a table that does not fit is found before any line is blamed
		var insert *sql.Stmt
		if insert, err = db.PrepareContext(ctx, s.insertText(form{rows: 1})); err == nil {
			err = insert.Close()
		}
	}
	if err == nil && s.upserts() {
		_, err = db.ExecContext(ctx, createProgress("BLOB"))
	}
	var file os.FileInfo
	var mode, target string
	if err == nil {
		err = db.QueryRowContext(ctx, "PRAGMA journal_mode").Scan(&mode)
	}
	if err == nil { // SQLite follows symbolic links, and keeps its other files beside the target
		target, err = filepath.EvalSymlinks(s.path)
	}
	if err == nil {
		file, err = os.Stat(s.path)
	}
	if err != nil {
		_ = db.Close() // the error says more
		return err
	}
	if s.db, s.file, s.wal = db, file, ""; mode == "wal" {
		s.wal = target + "-wal"
	}
	return nil
}

func (s *sqliteTable) write(ctx context.Context, apart bool, do func(transaction) error) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	w := &sqliteRows{sqliteTable: s, tx: tx, apart: apart, prepared: make(map[form]*sql.Stmt)}
	err = do(transaction{
		check:  s.checker(ctx),
		insert: func(part []row) error { return w.insert(ctx, part) },
		query: func(text string, args ...any) (value []byte, err error) {
			if err = tx.QueryRowContext(ctx, text, args...).Scan(&value); errors.Is(err, sql.ErrNoRows) {
				err = nil
			}
			return value, err
		},
	})
	if err != nil {
		_ = tx.Rollback() // or SQLite has already
		return err
	}
	return tx.Commit()
}

// nullColumn finds the column in the error of a NOT NULL constraint.
var nullColumn = regexp.MustCompile(`NOT NULL constraint failed: [^.]*\.(\w+)`)

// judge says what is to be done about an error.
func (s *sqliteTable) judge(err error) error {
	if isRefusal(err) {
		return err
	}
	se, ok := errors.AsType[*sqlite.Error](err)
	err = fmt.Errorf("%s: %w", s.name, err)
	if !ok {
		return stream.Retry(0, err)
	}
	code := se.Code() & 0xff // the rest says how
	m := sqliteCodes[code]
	if code == sqlite3.SQLITE_ERROR && s.upserts() {
		err = fmt.Errorf("%w: upsert needs a table with its columns, and a unique key of %s", err, s.keyInWords())
	} else if code == sqlite3.SQLITE_ERROR {
		id, line := keys(s.columns)
		err = fmt.Errorf("%w: the sink needs a table with its columns, %s BLOB, %s INTEGER, and a unique key of these two", err, id, line)
	}
	switch {
	case se.Code() == sqlite3.SQLITE_CONSTRAINT_TRIGGER:
		m = unknown
	case se.Code() == sqlite3.SQLITE_CONSTRAINT_NOTNULL:
		if column := nullColumn.FindStringSubmatch(se.Error()); column != nil && !s.fills(column[1]) {
			m = unknown // no line has a say in that column
		}
	case code == sqlite3.SQLITE_CANTOPEN && s.db != nil: // it could once: there is no room for the journal, or no descriptor
		m = passes
	case code == sqlite3.SQLITE_FULL:
		err = fmt.Errorf("%w: make room there, and the sink goes on", err)
	case m == lasts:
		_ = s.Close() // the next try looks at the table anew
	}
	return m.wrap(err)
}

// Close closes the database. All that was acked is in the file.
func (s *sqliteTable) Close() error {
	db := s.db
	s.db = nil
	if db == nil {
		return nil
	}
	if err := db.Close(); err != nil {
		return fmt.Errorf("close %s: %w", s.name, err)
	}
	return nil
}
