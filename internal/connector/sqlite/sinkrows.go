package sqlite

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/bits"
	"strconv"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"weir/internal/connector/store"
	"weir/internal/connector/table"
	"weir/internal/step/jq"
	"weir/stream"
)

// Bounds of one INSERT into SQLite. A statement of many rows keeps its place in the table and its indexes from row to row, which
// halves the cost of a row. But the driver searches all arguments for each one that it binds.
const (
	statementRowsMax   = 64
	statementValuesMax = 256
)

// statementsAheadMax is how many statements wait for SQLite: some milliseconds of its work, so that it does not wait for the scheduler.
const statementsAheadMax = 16

// form is what the text of an INSERT depends on.
type form struct {
	rows int
	// adjacent says that the rows are adjacent lines of one record. Then the ID and the first line's number are bound once.
	adjacent bool
	// orFail spares SQLite a copy of each page that the statement changes. It also overrides what the table and its triggers
	// say about conflicts, so a refusal is not final.
	orFail bool
}

// insertText is the INSERT of a form.
func (s *sink) insertText(f form) string {
	verb, rows := "INSERT", make([]string, f.rows)
	if f.orFail {
		verb = "INSERT OR FAIL"
	}
	for i := range rows {
		key := "?, ?, "
		if s.IsUpsert() {
			key = ""
		} else if f.adjacent {
			key = "?1, ?2 + " + strconv.Itoa(i) + ", "
		}
		rows[i] = "(" + key + "?" + strings.Repeat(", ?", len(s.Columns)-1) + ")"
	}
	return verb + ` INTO ` + s.table + ` (` + s.ColumnListSQL() + `) VALUES ` + strings.Join(rows, ", ") + s.OnConflictSQL()
}

// inserter inserts the rows of one transaction.
type inserter struct {
	*sink
	tx       *sql.Tx
	apart    bool
	prepared map[form]*sql.Stmt // they end with tx
	inserted []table.Row        // so far, with apart
}

// insert inserts rows. With apart, a refusal takes back these rows alone.
func (w *inserter) insert(ctx context.Context, part []table.Row) error {
	if !w.apart {
		return w.insertAll(ctx, part)
	}
	if _, err := w.tx.ExecContext(ctx, "SAVEPOINT weir"); err != nil {
		return err
	}
	failed := w.insertAll(ctx, part)
	if failed == nil {
		w.inserted = append(w.inserted, part...)
		_, err := w.tx.ExecContext(ctx, "RELEASE weir")
		return err
	}
	if failed = w.judge(failed); !store.MayBeBadRecord(failed) {
		return failed
	}
	if _, err := w.tx.ExecContext(ctx, "ROLLBACK TO weir; RELEASE weir"); err == nil {
		return failed
	}
	// RAISE(ROLLBACK) and ON CONFLICT ROLLBACK end the whole transaction, so it is made again.
	_, err := w.tx.ExecContext(ctx, "BEGIN IMMEDIATE")
	if err == nil {
		err = w.insertAll(ctx, w.inserted)
	}
	if err != nil {
		return stream.Retry(0, fmt.Errorf("%s: %v", w.name, err))
	}
	return failed
}

// statement is an INSERT with its arguments, or the error of a row that would have been in it.
type statement struct {
	form
	args []any
	err  error
}

// insertAll inserts rows by statements whose sizes are powers of two, so that there are few to prepare. Another goroutine reads
// the lines while SQLite works.
func (w *inserter) insertAll(ctx context.Context, part []table.Row) error {
	statements := make(chan statement, statementsAheadMax)
	var stop atomic.Bool
	go func() { // it ends with the rows, or at stop; the loop below takes all that it sends
		defer close(statements)
		most := min(statementRowsMax, max(1, statementValuesMax/len(w.Columns)))
		for len(part) > 0 && !stop.Load() {
			n := 1 << (bits.Len(uint(min(len(part), most))) - 1)
			statements <- w.statement(ctx, part[:n])
			part = part[n:]
		}
	}()
	var err error
	for s := range statements {
		if err == nil {
			err = w.execute(ctx, s)
			stop.Store(err != nil)
		}
	}
	return err
}

// statement is the one that inserts these rows.
func (w *inserter) statement(ctx context.Context, part []table.Row) statement {
	f := form{rows: len(part), adjacent: !w.IsUpsert(), orFail: !w.apart && len(part) > 1}
	for i := range part {
		f.adjacent = f.adjacent && part[i].Line == part[0].Line+int32(i) && bytes.Equal(part[i].ID, part[0].ID)
	}
	args := make([]any, 0, 2+len(part)*len(w.Columns))
	for i := range part {
		values, err := w.RowValues(ctx, &part[i])
		if err != nil {
			return statement{err: err}
		}
		if !w.IsUpsert() && (i == 0 || !f.adjacent) {
			args = append(args, part[i].ID, int64(part[i].Line))
		}
		for _, v := range values {
			args = append(args, bound(v))
		}
	}
	return statement{form: f, args: args}
}

func (w *inserter) execute(ctx context.Context, s statement) (err error) {
	if s.err != nil {
		return s.err
	}
	prepared := w.prepared[s.form]
	if prepared == nil {
		if prepared, err = w.tx.PrepareContext(ctx, w.insertText(s.form)); err != nil {
			return err
		}
		w.prepared[s.form] = prepared
	}
	_, err = prepared.ExecContext(ctx, s.args...)
	if se, ok := errors.AsType[*sqlite.Error](err); ok && se.Code() == sqlite3.SQLITE_ERROR && !strings.Contains(se.Error(), "no such ") {
		return store.UnclassifiedError{Err: fmt.Errorf("%s: %w", w.name, err)} // the statement is right, so a function has failed: malformed JSON, an overflow
	}
	return err
}

// bound is a value as SQLite takes it.
func bound(v table.Value) any {
	switch v.Kind {
	case jq.Null:
		return nil
	case jq.False, jq.True:
		return v.Kind == jq.True
	case jq.Number:
		if bytes.ContainsAny(v.Text, ".eE") {
			if n, err := strconv.ParseFloat(string(v.Text), 64); err == nil {
				return n
			}
		} else if n, err := strconv.ParseInt(string(v.Text), 10, 64); err == nil {
			return n
		}
		// It is a number that SQLite would round, so it stays text.
	}
	if utf8.Valid(v.Text) && bytes.IndexByte(v.Text, 0) < 0 {
		return string(v.Text)
	}
	return bytes.Clone(v.Text)
}
