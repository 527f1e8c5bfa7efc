// Package sqlite connects weir to SQLite. It has a sink that fills a table, and the client of the lookup step.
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
	"strings"

	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"weir/internal/base/platform"
	"weir/internal/connector/store"
	"weir/internal/connector/table"
	"weir/internal/failure/health"
	"weir/stream"
)

// NewSink returns a sink that inserts each line of a record as a row of a table in the database file at path. The
// default columns are those of the Postgres sink: id (the record's ID), line (the line's index in the record) and body.
// The sink creates the file and the table if they are missing. An existing table needs these columns, and a unique
// index on (id, line). A body that is not text (invalid UTF-8, or with a NUL) is stored as a BLOB.
//
// A record is acked once its rows are committed with synchronous = EXTRA, so they survive a power failure. A record
// that is delivered twice is stored once, even if several sinks on one machine write to the file. The sink leaves the
// journal mode of the database unchanged; with journal_mode = wal, others can read while it writes.
//
// Errors are handled as follows:
//
//   - The sink waits while the disk is full, or while another process has locked the database.
//   - A row that violates a constraint, such as CHECK, causes a stream.Poison error and becomes a dead letter. The other
//     lines of its block are stored.
//   - A row that a trigger rejects also becomes a dead letter, provided that other rows succeed.
//   - If no row succeeds, the database may be at fault. The sink returns a stream.Defer error, so that these records are
//     retried later while others proceed. If that lasts too long, it stops the run with a *stream.ConfigError.
func NewSink(path string, cfg table.Config) stream.Sink {
	s := &sink{
		path:        path,
		quotedTable: `"` + cfg.Table + `"`, displayName: fmt.Sprintf("sqlite %s, table %s", path, cfg.Table),
	}
	s.Writer = table.NewWriter(s, cfg)
	return s
}

// busyTimeoutMillis is how long SQLite itself waits for another writer, before it fails and weir retries the Write. The
// value equals weir's longest pause between such retries.
const busyTimeoutMillis = 1000

// pageCacheKiB is the size of SQLite's page cache. It holds the pages that one Write changes, given that weir batches up to
// 4 MiB of records in a Write. A transaction that outgrows the cache syncs its journal early, and locks out readers from
// then on.
const pageCacheKiB = 12 << 10

// maxOpenFiles is how many files SQLite opens: the database, its directory, a journal and the journal's index.
const maxOpenFiles = 4

// sink is the SQLite implementation of table.Database. The embedded table.Writer turns records into rows and decides
// which rows are bad, and calls back into the sink to run transactions.
type sink struct {
	*table.Writer
	path        string
	quotedTable string
	displayName string // identifies the sink in errors

	db       *sql.DB     // limited to one connection; nil if not open
	fileInfo os.FileInfo // of path, at the time when db was opened
	walPath  string      // path of the write-ahead log, or "" if there is none
	classes  []typeClass // of each of Columns, in the current transaction
}

// IsOpen implements table.Database.
func (s *sink) IsOpen() bool { return s.db != nil }

// Transact implements table.Database. It checks before and after the transaction that the file is still in place. With
// useSavepoints, a failed insert is undone on its own, and leaves the rest of the transaction intact.
func (s *sink) Transact(ctx context.Context, useSavepoints bool, fn func(table.Transaction) error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	err := s.ensureOpen(ctx)
	if err == nil {
		err = s.checkFilesUnmoved()
	}
	if err == nil {
		err = s.runTx(ctx, useSavepoints, fn)
	}
	switch {
	case err == nil:
		return s.checkFilesUnmoved()
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case store.HasErrorClass(err): // classifyError has already been applied
		return err
	}
	return s.classifyError(err)
}

// checkFilesUnmoved returns a stream.Retry if the database or its write-ahead log was moved or removed, since rows
// that are written to the open file would then be lost.
func (s *sink) checkFilesUnmoved() error {
	current, err := os.Stat(s.path)
	if err == nil && s.walPath != "" {
		_, err = os.Stat(s.walPath)
	}
	if err == nil && os.SameFile(current, s.fileInfo) {
		return nil
	}
	_ = s.closeDB() // the next attempt recreates the missing files
	return stream.Retry(0, fmt.Errorf("%s: the file was moved or removed while the sink had it open: creating it again", s.displayName))
}

// ensureOpen opens the database unless it is already open, and creates any missing tables.
func (s *sink) ensureOpen(ctx context.Context) error {
	if s.db != nil {
		return nil
	}
	if _, err := os.Stat(filepath.Dir(s.path)); errors.Is(err, fs.ErrNotExist) { // SQLite would only report that it cannot open the file
		return store.Permanent.Wrap(fmt.Errorf("%s: the directory %s does not exist: make it first", s.displayName, filepath.Dir(s.path)))
	}
	if _, err := os.Stat(s.path); errors.Is(err, fs.ErrNotExist) && s.TakesColumnsFromTable() {
		return s.setTableColumns(nil)
	}
	pragmas := []string{fmt.Sprintf("busy_timeout(%d)", busyTimeoutMillis), fmt.Sprintf("cache_size(-%d)", pageCacheKiB), "synchronous(EXTRA)"}
	pragmas = append(pragmas, "fullfsync(1)") // On macOS, a plain fsync leaves the commit in the disk's cache.
	q := url.Values{"_pragma": pragmas, "_txlock": {"immediate"}}
	db, err := sql.Open("sqlite", (&url.URL{Scheme: "file", Path: s.path, RawQuery: q.Encode()}).String())
	if err != nil {
		return err
	}
	db.SetMaxOpenConns(1)
	if s.TakesColumnsFromTable() {
		err = s.loadTableColumns(ctx, db.QueryRowContext)
	} else {
		_, err = db.ExecContext(ctx, s.createTableSQL(nil))
	}
	// Prepare a one-row INSERT. An unsuitable table then fails here, and its error is not mistaken for that of a bad line.
	if err == nil {
		var insert *sql.Stmt
		if insert, err = db.PrepareContext(ctx, s.insertSQL(insertShape{rows: 1})); err == nil {
			err = insert.Close()
		}
	}
	if err == nil {
		_, err = db.ExecContext(ctx, table.CreateDedupTableSQL("BLOB"))
	}
	var file os.FileInfo
	var journalMode, realPath string
	if err == nil {
		err = db.QueryRowContext(ctx, "PRAGMA journal_mode").Scan(&journalMode)
	}
	if err == nil { // SQLite follows symbolic links, and keeps its auxiliary files next to the target
		realPath, err = filepath.EvalSymlinks(s.path)
	}
	if err == nil {
		file, err = os.Stat(s.path)
	}
	if err != nil {
		_ = db.Close() // the earlier error is more useful
		return err
	}
	s.db = db
	s.fileInfo = file
	s.walPath = ""
	if journalMode == "wal" {
		s.walPath = realPath + "-wal"
	}
	return nil
}

// runTx runs fn in one transaction, and commits if it succeeds.
func (s *sink) runTx(ctx context.Context, useSavepoints bool, fn func(table.Transaction) error) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	ins := &txInserter{sink: s, tx: tx, useSavepoints: useSavepoints, prepared: make(map[insertShape]*sql.Stmt)}
	if s.TakesColumnsFromTable() {
		err = s.loadTableColumns(ctx, tx.QueryRowContext)
		ins.preparedByFields = make(map[table.FieldSet]fieldStatements)
	}
	if err == nil {
		err = s.loadTypeClasses(ctx, tx.QueryRowContext)
	}
	if err != nil {
		_ = tx.Rollback() // Nothing was written.
		return err
	}
	finder := &txFinder{sink: s, tx: tx, prepared: make(map[findShape]*sql.Stmt)}
	err = fn(table.Transaction{
		Insert: func(rows []table.Row) error { return ins.insert(ctx, rows) },
		Query: func(query string, args ...any) (value []byte, err error) {
			if err = tx.QueryRowContext(ctx, query, args...).Scan(&value); errors.Is(err, sql.ErrNoRows) {
				err = nil
			}
			return value, err
		},
		KeysInteract: func() (found bool, err error) {
			query := `SELECT EXISTS (SELECT 1 FROM pragma_index_list($1) AS i, pragma_index_info(i.name) AS c
					WHERE i."unique" AND (c.name IS NULL OR lower(c.name) IN (` + s.OtherColumnsSQL() + `)))
				OR EXISTS (SELECT 1 FROM pragma_table_info($1) WHERE pk AND lower(name) IN (` + s.OtherColumnsSQL() + `))
				OR EXISTS (SELECT 1 FROM pragma_foreign_key_list($1) WHERE "table" = $1 COLLATE NOCASE)
				OR EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'trigger' AND tbl_name = $1 COLLATE NOCASE)`
			err = tx.QueryRowContext(ctx, query, strings.Trim(s.quotedTable, `"`)).Scan(&found)
			return found, err
		},
		MembersSQL: `SELECT key, CAST(value AS BLOB) AS value FROM json_each($2)`,
		FindRows: func(rows []table.Row, comparesValues bool) ([]table.StoredRow, error) {
			return finder.find(ctx, rows, comparesValues)
		},
	})
	if err != nil {
		_ = tx.Rollback() // SQLite may have rolled back already.
		return err
	}
	return tx.Commit()
}

// notNullColumnPattern extracts the column name from the error of a NOT NULL constraint.
var notNullColumnPattern = regexp.MustCompile(`NOT NULL constraint failed: [^.]*\.(\w+)`)

// classifyError wraps err with a store.ErrorClass, from which table.Writer decides what to do: retry (Transient), stop
// (Permanent), or make a dead letter (BadRecord). Unclassified means that either the row or the table may be at fault.
func (s *sink) classifyError(err error) error {
	// Keep the class of an error that is already marked as BadRecord or Unclassified.
	if store.MayBeBadRecord(err) {
		return err
	}
	se, ok := errors.AsType[*sqlite.Error](err)
	err = fmt.Errorf("%s: %w", s.displayName, err)
	if !ok {
		return stream.Retry(0, err)
	}
	code := se.Code() & 0xff // The higher bits are the extended code.
	class := classByResultCode[code]
	if code == sqlite3.SQLITE_ERROR && s.IsUpsert() {
		err = fmt.Errorf("%w: upsert needs a table with its columns, and a unique key of %s", err, s.DescribeKey())
	} else if code == sqlite3.SQLITE_ERROR {
		id, line := s.IDColumns()
		err = fmt.Errorf("%w: the sink needs a table with its columns, %s BLOB, %s INTEGER, and a unique key of these two", err, id, line)
	}
	switch {
	// A corrupt database may have lost acked rows, so the run must fail. MarkNonLocal prevents weir from treating the error as
	// a fault of only this node, and continuing on another.
	case code == sqlite3.SQLITE_CORRUPT:
		return health.MarkNonLocal(class.Wrap(err))
	case se.Code() == sqlite3.SQLITE_CONSTRAINT_TRIGGER: // A trigger may reject just this row, or every row.
		class = store.Unclassified
	case se.Code() == sqlite3.SQLITE_CONSTRAINT_NOTNULL:
		if column := notNullColumnPattern.FindStringSubmatch(se.Error()); column != nil && !s.FillsColumn(column[1]) {
			class = store.Unclassified // the sink does not fill that column, so the line is not at fault
		}
	case code == sqlite3.SQLITE_CANTOPEN && s.db != nil: // The file was opened before, so disk space or descriptors have run out.
		class = store.Transient
	case code == sqlite3.SQLITE_CANTOPEN && !platform.HasFreeDescriptors(maxOpenFiles): // The driver does not report errno.
		class, err = store.Transient, fmt.Errorf("%w: too many open files", err)
	case code == sqlite3.SQLITE_FULL:
		err = fmt.Errorf("%w: free some disk space, and the sink continues", err)
	case class == store.Permanent:
		_ = s.closeDB() // the next attempt inspects the table again
	}
	return class.Wrap(err)
}

// Close closes the database. Everything that was acked is already in the file.
func (s *sink) Close() error {
	s.Finish()
	return s.closeDB()
}

func (s *sink) closeDB() error {
	db := s.db
	s.db = nil
	if db == nil {
		return nil
	}
	if err := db.Close(); err != nil {
		return fmt.Errorf("close %s: %w", s.displayName, err)
	}
	return nil
}

// classByResultCode classifies errors by their primary result code (sqlite.org/rescode.html). Codes that are not
// listed are store.Unclassified.
var classByResultCode = map[int]store.ErrorClass{
	sqlite3.SQLITE_ERROR:      store.Permanent, // such as "no such column"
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
