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

	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"weir/internal/connector/store"
	"weir/internal/connector/table"
	"weir/stream"
)

// Limits of one INSERT statement. With many rows in a statement, SQLite reuses its B-tree cursors from row to row, which
// halves the cost of a row. But the time that the driver takes to bind the arguments is quadratic in their number, so
// very large statements are slow.
const (
	maxRowsPerStatement   = 64
	maxValuesPerStatement = 256
)

// maxQueuedStatements is the capacity of the queue between the goroutine that builds statements and the one that
// executes them. That is a few milliseconds of work, enough to keep SQLite busy while the first one waits for a CPU.
const maxQueuedStatements = 16

// insertShape holds everything that the text of an INSERT depends on. It is the key of the prepared statement cache.
type insertShape struct {
	rows int
	// consecutiveLines is true if the rows are consecutive lines of one record. The record ID and the first line number
	// are then bound only once.
	consecutiveLines bool
	// orFail selects INSERT OR FAIL. SQLite then need not be able to undo a partly executed statement, which saves it from
	// copying each page that the statement changes. But OR FAIL also overrides the conflict clauses of the table and its
	// triggers. It can thus fail on a row that a plain INSERT would accept, so a failure does not prove that a row is bad.
	orFail    bool
	mustBeNew bool // that of the only row
}

// insertSQL returns the text of the INSERT with the given shape.
func (s *sink) insertSQL(shape insertShape) string {
	keyword, rows := "INSERT", make([]string, shape.rows)
	if shape.orFail {
		keyword = "INSERT OR FAIL"
	}
	for i := range rows {
		// Each row starts with its record ID and line number, which form its key. An upsert has neither column.
		key := "?, ?, "
		if s.IsUpsert() {
			key = ""
		} else if shape.consecutiveLines {
			key = "?1, ?2 + " + strconv.Itoa(i) + ", "
		}
		rows[i] = "(" + key + "?" + strings.Repeat(", ?", len(s.Columns)-1) + ")"
	}
	onConflict := s.OnConflictSQL()
	if shape.mustBeNew {
		onConflict = s.SkipOnConflictSQL()
	}
	return keyword + ` INTO ` + s.quotedTable + ` (` + s.ColumnListSQL() + `) VALUES ` + strings.Join(rows, ", ") + onConflict
}

// txInserter inserts the rows of one transaction of the SQLite sink. It groups them into multi-row statements, and
// prepares each shape of statement once.
type txInserter struct {
	*sink
	tx            *sql.Tx
	useSavepoints bool                      // run each insert under a savepoint, so that the earlier rows survive if SQLite rejects a row
	prepared      map[insertShape]*sql.Stmt // closed automatically when tx ends
	hasTypes      bool                      // declareTypes has run
	inserted      []table.Row               // rows inserted so far; tracked only with useSavepoints

	preparedByFields map[table.FieldSet]fieldStatements // used instead of prepared if the columns are taken from the table
}

// insert inserts rows. If SQLite rejects one of them and useSavepoints is set, only the rows of this call are rolled
// back, and the transaction remains usable.
func (ins *txInserter) insert(ctx context.Context, rows []table.Row) error {
	if !ins.hasTypes {
		if err := ins.declareTypes(ctx, rows); err != nil {
			return err
		}
		ins.hasTypes = true
	}
	if !ins.useSavepoints {
		return ins.insertPipelined(ctx, rows)
	}
	if _, err := ins.tx.ExecContext(ctx, "SAVEPOINT weir"); err != nil {
		return err
	}
	insertErr := ins.insertPipelined(ctx, rows)
	if insertErr == nil {
		ins.inserted = append(ins.inserted, rows...)
		_, err := ins.tx.ExecContext(ctx, "RELEASE weir")
		return err
	}
	if insertErr = ins.classifyError(insertErr); !store.MayBeBadRecord(insertErr) {
		return insertErr
	}
	if _, err := ins.tx.ExecContext(ctx, "ROLLBACK TO weir; RELEASE weir"); err == nil {
		return insertErr
	}
	// The savepoint is gone, because RAISE(ROLLBACK) and ON CONFLICT ROLLBACK abort the entire transaction. Start a new
	// one, and insert the earlier rows again.
	_, err := ins.tx.ExecContext(ctx, "BEGIN IMMEDIATE")
	if err == nil {
		err = ins.insertPipelined(ctx, ins.inserted)
	}
	if err != nil {
		return stream.Retry(0, fmt.Errorf("%s: %v", ins.displayName, err))
	}
	return insertErr
}

// boundInsert is an INSERT with its arguments. If one of its rows does not fit the columns, only err is set.
type boundInsert struct {
	insertShape
	args []any
	err  error
}

// insertPipelined inserts rows with statements whose row counts are powers of two, so that there are few shapes to
// prepare. A second goroutine extracts the values from the lines while SQLite executes the earlier statements.
func (ins *txInserter) insertPipelined(ctx context.Context, rows []table.Row) error {
	if ins.TakesColumnsFromTable() {
		return ins.upsertFields(ctx, rows)
	}
	statements := make(chan boundInsert, maxQueuedStatements)
	var stop atomic.Bool
	go func() { // exits after the last row or when stop is set; the loop below drains the channel
		defer close(statements)
		for len(rows) > 0 && !stop.Load() {
			n := rowsPerStatement(len(rows), len(ins.Columns))
			statements <- ins.bindRows(ctx, rows[:n])
			rows = rows[n:]
		}
	}()
	var err error
	for stmt := range statements {
		if err == nil {
			err = ins.execute(ctx, stmt)
			stop.Store(err != nil)
		}
	}
	return err
}

// rowsPerStatement returns the largest power of two that fits both the given number of rows and the limits of a statement.
func rowsPerStatement(rows, valuesPerRow int) int {
	fitting := min(rows, maxRowsPerStatement, max(1, maxValuesPerStatement/valuesPerRow))
	return 1 << (bits.Len(uint(fitting)) - 1)
}

// bindRows returns the statement that inserts rows, with its arguments.
func (ins *txInserter) bindRows(ctx context.Context, rows []table.Row) boundInsert {
	shape := insertShape{rows: len(rows), consecutiveLines: !ins.IsUpsert(), orFail: !ins.useSavepoints && len(rows) > 1}
	shape.mustBeNew = rows[0].MustBeNew
	for i := range rows {
		shape.consecutiveLines = shape.consecutiveLines && rows[i].Line == rows[0].Line+int32(i) && bytes.Equal(rows[i].ID, rows[0].ID)
	}
	args := make([]any, 0, 2+len(rows)*len(ins.Columns))
	for i := range rows {
		values, err := ins.RowValues(ctx, &rows[i])
		if err != nil {
			return boundInsert{err: err}
		}
		if !ins.IsUpsert() && (i == 0 || !shape.consecutiveLines) {
			args = append(args, rows[i].ID, int64(rows[i].Line))
		}
		for column, v := range values {
			value, err := ins.bindValue(column, v)
			if err != nil {
				return boundInsert{err: err}
			}
			args = append(args, value)
		}
	}
	return boundInsert{insertShape: shape, args: args}
}

func (ins *txInserter) execute(ctx context.Context, stmt boundInsert) (err error) {
	if stmt.err != nil {
		return stmt.err
	}
	prepared := ins.prepared[stmt.insertShape]
	if prepared == nil {
		if prepared, err = ins.tx.PrepareContext(ctx, ins.insertSQL(stmt.insertShape)); err != nil {
			return err
		}
		ins.prepared[stmt.insertShape] = prepared
	}
	inserted, err := ins.exec(ctx, prepared, stmt.args)
	if err == nil && stmt.mustBeNew && inserted == 0 {
		return table.ErrRowMayBeNewer
	}
	return err
}

// exec runs a statement, and returns how many rows it has written.
func (ins *txInserter) exec(ctx context.Context, stmt *sql.Stmt, args []any) (int64, error) {
	result, err := stmt.ExecContext(ctx, args...)
	if err == nil {
		return result.RowsAffected()
	}
	if se, ok := errors.AsType[*sqlite.Error](err); ok && se.Code() == sqlite3.SQLITE_ERROR && !strings.Contains(se.Error(), "no such ") {
		// SQLITE_ERROR is a generic code. The statement was prepared, so its syntax is valid, and the message does not report
		// a missing table or column. What remains is a failed SQL function, for example on malformed JSON or an overflow.
		// Either a row or the database may be at fault, so the error is left unclassified.
		return 0, store.UnclassifiedError{Err: fmt.Errorf("%s: %w", ins.displayName, err)}
	}
	return 0, err
}
