// Package sqlite is the sink that fills a table of SQLite.
package sqlite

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

	"weir/internal/connector/store"
	"weir/internal/connector/table"
	"weir/internal/health"
	"weir/stream"
)

// NewSink returns a sink that makes each line of a record a row of a table of the database in the file at path, with the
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
func NewSink(path string, of table.Config) stream.Sink {
	s := &sink{
		path:  path,
		table: `"` + of.Table + `"`, name: fmt.Sprintf("sqlite %s, table %s", path, of.Table),
	}
	s.Writer = table.NewWriter(s, of)
	return s
}

// busyMillis is how long SQLite itself waits for another that writes, in milliseconds: as long as
// the longest pause between two tries of a Write.
const busyMillis = 1000

// cacheKiB is the size of SQLite's cache of pages. It holds what a Write of 4 MiB changes; a transaction that outgrows it syncs
// its journal early, and locks readers out from then on.
const cacheKiB = 12 << 10

type sink struct {
	*table.Writer
	path  string
	table string // quoted
	name  string // in errors

	db   *sql.DB     // of one connection; nil: not open
	file os.FileInfo // of the path when db was opened
	wal  string      // the path of the write-ahead log; empty if there is none
}

func (s *sink) IsOpen() bool { return s.db != nil }

func (s *sink) Transact(ctx context.Context, apart bool, do func(table.Transaction) error) error {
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
	case store.HasErrorClass(err):
		return err
	}
	return s.judge(err)
}

// there returns a stream.Retry if the database or its write-ahead log was moved or removed, since new rows would be lost.
func (s *sink) there() error {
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

// open opens the database unless it is open, and readies the table.
func (s *sink) open(ctx context.Context) error {
	if s.db != nil {
		return nil
	}
	if _, err := os.Stat(filepath.Dir(s.path)); errors.Is(err, fs.ErrNotExist) { // SQLite only says that it is unable to open the file
		return store.Permanent.Wrap(fmt.Errorf("%s: the directory %s does not exist: make it first", s.name, filepath.Dir(s.path)))
	}
	pragmas := []string{fmt.Sprintf("busy_timeout(%d)", busyMillis), fmt.Sprintf("cache_size(-%d)", cacheKiB), "synchronous(EXTRA)"}
	q := url.Values{"_pragma": pragmas, "_txlock": {"immediate"}}
	db, err := sql.Open("sqlite", (&url.URL{Scheme: "file", Path: s.path, RawQuery: q.Encode()}).String())
	if err != nil {
		return err
	}
	db.SetMaxOpenConns(1)
	_, err = db.ExecContext(ctx, s.CreateTableSQL(s.table, "BLOB", ""))
	if err == nil { // a table that does not fit is found before any line is blamed
		var insert *sql.Stmt
		if insert, err = db.PrepareContext(ctx, s.insertText(form{rows: 1})); err == nil {
			err = insert.Close()
		}
	}
	if err == nil {
		_, err = db.ExecContext(ctx, table.CreateDedupTableSQL("BLOB"))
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
	s.db = db
	s.file = file
	s.wal = ""
	if mode == "wal" {
		s.wal = target + "-wal"
	}
	return nil
}

func (s *sink) write(ctx context.Context, apart bool, do func(table.Transaction) error) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	w := &inserter{sink: s, tx: tx, apart: apart, prepared: make(map[form]*sql.Stmt)}
	err = do(table.Transaction{
		Insert: func(part []table.Row) error { return w.insert(ctx, part) },
		Query: func(text string, args ...any) (value []byte, err error) {
			if err = tx.QueryRowContext(ctx, text, args...).Scan(&value); errors.Is(err, sql.ErrNoRows) {
				err = nil
			}
			return value, err
		},
	})
	if err != nil {
		_ = tx.Rollback() // SQLite may have rolled back already.
		return err
	}
	return tx.Commit()
}

// nullColumn finds the column in the error of a NOT NULL constraint.
var nullColumn = regexp.MustCompile(`NOT NULL constraint failed: [^.]*\.(\w+)`)

// judge says what is to be done about an error.
func (s *sink) judge(err error) error {
	if store.MayBeBadRecord(err) {
		return err
	}
	se, ok := errors.AsType[*sqlite.Error](err)
	err = fmt.Errorf("%s: %w", s.name, err)
	if !ok {
		return stream.Retry(0, err)
	}
	code := se.Code() & 0xff // The higher bits are the extended code.
	m := meanings[code]
	if code == sqlite3.SQLITE_ERROR && s.IsUpsert() {
		err = fmt.Errorf("%w: upsert needs a table with its columns, and a unique key of %s", err, s.DescribeKey())
	} else if code == sqlite3.SQLITE_ERROR {
		id, line := s.IDColumns()
		err = fmt.Errorf("%w: the sink needs a table with its columns, %s BLOB, %s INTEGER, and a unique key of these two", err, id, line)
	}
	switch {
	case code == sqlite3.SQLITE_CORRUPT: // Acked rows are in doubt, so other nodes cannot save the run.
		return health.MarkNonLocal(m.Wrap(err))
	case se.Code() == sqlite3.SQLITE_CONSTRAINT_TRIGGER:
		m = store.Unclassified
	case se.Code() == sqlite3.SQLITE_CONSTRAINT_NOTNULL:
		if column := nullColumn.FindStringSubmatch(se.Error()); column != nil && !s.FillsColumn(column[1]) {
			m = store.Unclassified // no line has a say in that column
		}
	case code == sqlite3.SQLITE_CANTOPEN && s.db != nil: // It has opened before, so disk space or descriptors have run out.
		m = store.Transient
	case code == sqlite3.SQLITE_FULL:
		err = fmt.Errorf("%w: make room there, and the sink goes on", err)
	case m == store.Permanent:
		_ = s.Close() // the next try looks at the table anew
	}
	return m.Wrap(err)
}

// Close closes the database. All that was acked is in the file.
func (s *sink) Close() error {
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

// meanings are the primary result codes that tell (sqlite.org/rescode.html).
var meanings = map[int]store.ErrorClass{
	sqlite3.SQLITE_ERROR:      store.Permanent, // no such column, and the like
	sqlite3.SQLITE_PERM:       store.Permanent,
	sqlite3.SQLITE_BUSY:       store.Transient,
	sqlite3.SQLITE_LOCKED:     store.Transient,
	sqlite3.SQLITE_NOMEM:      store.Transient,
	sqlite3.SQLITE_READONLY:   store.Permanent,
	sqlite3.SQLITE_IOERR:      store.Transient,
	sqlite3.SQLITE_CORRUPT:    store.Permanent,
	sqlite3.SQLITE_FULL:       store.Transient,
	sqlite3.SQLITE_CANTOPEN:   store.Permanent,
	sqlite3.SQLITE_PROTOCOL:   store.Transient,
	sqlite3.SQLITE_SCHEMA:     store.Transient,
	sqlite3.SQLITE_TOOBIG:     store.BadRecord,
	sqlite3.SQLITE_CONSTRAINT: store.BadRecord,
	sqlite3.SQLITE_MISMATCH:   store.BadRecord,
	sqlite3.SQLITE_NOTADB:     store.Permanent,
}
