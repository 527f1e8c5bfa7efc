package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"weir/internal/connector"
	"weir/internal/connector/store"
	"weir/internal/connector/table"
	"weir/internal/expr/jq"
	"weir/internal/record/replayorder"
	"weir/stream"
)

// timeoutSettingsSQL is a query that yields SET LOCAL statements for lock_timeout and statement_timeout. They make the
// server give up before the client does, which happens after store.ResponseTimeout. The server's error then tells the sink
// whether it was waiting for a lock, which it retries, or whether a row is slow to insert. A timeout that is already
// shorter on the server is left alone. The column "most" is the longest allowed timeout, in milliseconds.
const timeoutSettingsSQL = `SELECT coalesce(string_agg('; SET LOCAL ' || name || ' = ' || most, ''), '')
	FROM (VALUES ('lock_timeout', 20000), ('statement_timeout', 25000)) v (name, most)
	WHERE extract(epoch FROM current_setting(name)::interval) * 1000 NOT BETWEEN 1 AND most`

// NewSink returns a sink that inserts each line of a record as a row of a table. The default columns are id (the
// record's ID, 40 bytes), line (the line's index in the record, from 0) and body. The sink creates the table
// whenever it is missing. An existing table needs these columns, with body of type text, varchar, json, jsonb or
// bytea. It also needs a unique index on (id, line), and defaults for all other columns. If tableCfg lists columns,
// they replace body. A column that holds a header or a JSON field may have any type that its text can be cast to.
//
// A record is acked once its rows are committed, so it is as durable as the server's fsync makes it. The sink turns
// on synchronous_commit for its own transactions. A record that is delivered twice, to any node, is stored once.
//
// Errors are handled as follows, and none contains the password of the URL:
//
//   - The sink waits for a server that is unavailable, full or read-only.
//   - A row that the table rejects (invalid JSON, a NUL in text, a constraint) yields a stream.Poison, and its line becomes
//     a dead letter. The other lines of its block are stored.
//   - A row that fails for any other reason also becomes a dead letter, provided that other rows succeed.
//   - If no row succeeds, the error is a stream.Defer, so that weir retries these records later while others proceed. If
//     that lasts too long, the error is a *stream.ConfigError, which is permanent.
func NewSink(url string, tableCfg table.Config) (stream.Sink, error) {
	cfg, err := ParseURL(url, "weir")
	if err != nil {
		return nil, err
	}
	s := &sink{
		connConfig: cfg, log: cmp.Or(tableCfg.Log, slog.New(slog.DiscardHandler)),
		configuredTable: tableCfg.Table, maxStatementRows: table.MaxBatchRows, inputTables: tableCfg.InputTables,
		rowOrigin:   tableCfg.Rows,
		displayName: fmt.Sprintf("postgres at %s, table %s", net.JoinHostPort(cfg.Host, strconv.Itoa(int(cfg.Port))), tableCfg.Table),
	}
	s.Writer = table.NewWriter(s, tableCfg)
	return s, nil
}

// sink is the Postgres implementation of table.Database. The embedded table.Writer turns records into rows and
// decides which rows are bad, and calls back into the sink to run transactions.
//
// With the key "upsert" in the pipeline file, a line updates the row that has the same values in the columns listed there.
// The table then has no columns for the record ID and line.
type sink struct {
	*table.Writer
	connConfig      *pgx.ConnConfig
	configuredTable string // table name as the user wrote it
	quotedTable     string // table name as it was resolved on the server
	displayName     string // identifies the sink in errors and logs

	log *slog.Logger

	inputTables func(context.Context, int) ([]connector.InputTable, error) // see connector.SinkEnv; may be nil
	rowOrigin   connector.RowOrigin
	writing     []stream.Record // those of the Write in progress, or nil

	maxStatementRows int // halved after a timeout, and grows back with each commit

	conn     *pgx.Conn      // nil if not connected
	beginSQL string         // starts a transaction whose commit is durable
	stmts    sinkStatements // built for the table after connecting; zero if that failed
}

// IsOpen implements table.Database.
func (s *sink) IsOpen() bool { return s.conn != nil }

// Transact implements table.Database: it runs fn in a transaction. With useSavepoints, a rejected insert rolls back only
// its own rows. If the server does not respond within store.ResponseTimeout, the sink closes the connection and returns
// a stream.Retry.
func (s *sink) Transact(ctx context.Context, useSavepoints bool, fn func(table.Transaction) error) error {
	attemptCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(store.ResponseTimeout, func() { cancel(fmt.Errorf("no response for %v", store.ResponseTimeout)) })
	defer watchdog.Stop()
	err := s.ensureConnected(attemptCtx)
	if err != nil {
		err = s.handleError(err)
	} else if err = s.runTx(attemptCtx, useSavepoints, fn, watchdog); err != nil && !store.HasErrorClass(err) { // Skip errors that are classified already.
		err = s.handleError(err)
	}
	switch {
	case err == nil:
		s.maxStatementRows = min(s.maxStatementRows+s.maxStatementRows/32+1, table.MaxBatchRows)
	case ctx.Err() != nil:
		s.disconnect()
		return context.Cause(ctx)
	case attemptCtx.Err() != nil:
		s.disconnect()
		return stream.Retry(0, fmt.Errorf("%s: %w", s.displayName, context.Cause(attemptCtx)))
	}
	return err
}

// runTx runs fn in one transaction. Each insert restarts the watchdog timer.
func (s *sink) runTx(ctx context.Context, useSavepoints bool, fn func(table.Transaction) error, watchdog *time.Timer) error {
	begin := s.beginSQL
	if len(s.writing) > 0 && s.IsUpsert() && replayorder.IsUnforcedReplay(s.writing[0].Header) {
		// If another writer changes a row between its check and its update, the transaction fails, and is retried.
		begin += "; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"
	}
	if useSavepoints {
		// Check deferred constraints immediately, so that a bad row fails its own insert instead of the commit.
		begin += "; SET CONSTRAINTS ALL IMMEDIATE; SAVEPOINT weir"
	}
	return pgx.BeginTxFunc(ctx, s.conn, pgx.TxOptions{BeginQuery: begin}, func(tx pgx.Tx) error {
		return fn(table.Transaction{
			Insert: func(rows []table.Row) error {
				if useSavepoints {
					return s.insertUnderSavepoint(ctx, tx, rows, watchdog)
				}
				return s.insertInChunks(ctx, tx, rows, watchdog)
			},
			Query: func(sql string, args ...any) (value []byte, err error) {
				if err = tx.QueryRow(ctx, sql, args...).Scan(&value); errors.Is(err, pgx.ErrNoRows) {
					err = nil
				}
				return value, err
			},
			KeysInteract: func() (found bool, err error) {
				if s.stmts.insert == "" { // The first rows will create the table, with only its key.
					return false, nil
				}
				query := `SELECT relkind NOT IN ('r', 'p')
					OR EXISTS (SELECT FROM pg_index JOIN pg_attribute ON attrelid = indrelid WHERE indrelid = t.oid AND (indisunique OR indisexclusion)
						AND (indexprs IS NOT NULL OR attnum = ANY (indkey) AND lower(attname) IN (` + s.OtherColumnsSQL() + `)))
					OR EXISTS (SELECT FROM pg_constraint WHERE conrelid = t.oid AND confrelid = t.oid)
					OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t.oid AND NOT tgisinternal)
					FROM pg_class t WHERE oid = $1::regclass`
				err = tx.QueryRow(ctx, query, s.quotedTable).Scan(&found)
				return found, err
			},
			MembersSQL: `SELECT key, convert_to(value, 'UTF8') AS value FROM json_each_text($2::text::json)`,
			FindRows: func(rows []table.Row, comparesValues bool) ([]table.StoredRow, error) {
				watchdog.Reset(store.ResponseTimeout)
				stored, err := s.findRows(ctx, tx, rows, comparesValues)
				if err != nil && useSavepoints {
					err = s.rollBackIfBadRow(ctx, tx, err)
				}
				return stored, err
			},
		})
	})
}

// insertUnderSavepoint inserts rows. If the table rejects them, it rolls back only these rows, and the transaction
// remains usable.
func (s *sink) insertUnderSavepoint(ctx context.Context, tx pgx.Tx, rows []table.Row, watchdog *time.Timer) error {
	// Restore maxStatementRows afterwards, in case a timeout lowers it. table.Writer uses savepoints to bisect the rows in
	// search of a bad one, which makes the statements smaller anyway. One slow row must not make all later statements small.
	defer func(saved int) {
		if ctx.Err() == nil {
			s.maxStatementRows = saved
		}
	}(s.maxStatementRows)
	insertErr := s.insertInChunks(ctx, tx, rows, watchdog)
	if insertErr == nil {
		_, err := tx.Exec(ctx, "RELEASE weir; SAVEPOINT weir")
		return err
	}
	pe, _ := errors.AsType[*pgconn.PgError](insertErr)
	insertErr = s.rollBackIfBadRow(ctx, tx, insertErr)
	if !store.MayBeBadRecord(insertErr) || pe == nil || len(rows) > 1 {
		return insertErr
	}
	// A duplicate is a row whose record ID and line are already stored, which means that it was redelivered.
	switch duplicate, err := s.isDuplicate(ctx, pe); {
	case err != nil:
		return err
	case duplicate:
		return table.ErrDuplicate
	case pe.Code == codeUniqueViolation && ClassifyError(pe) == store.BadRecord:
		// The row violates some other unique key, so it is a bad record. errors.New drops the class that insertErr has.
		return stream.Poison(errors.New(insertErr.Error()))
	}
	return insertErr
}

// rollBackIfBadRow classifies the error of a statement. If a row may be at fault, it makes the transaction usable again.
func (s *sink) rollBackIfBadRow(ctx context.Context, tx pgx.Tx, cause error) error {
	if cause = s.handleError(cause); !store.MayBeBadRecord(cause) {
		return cause
	}
	_, err := tx.Exec(ctx, "ROLLBACK TO weir")
	return cmp.Or(err, cause)
}

// insertInChunks inserts rows with at most maxStatementRows in each statement, and lowers that limit after a timeout.
func (s *sink) insertInChunks(ctx context.Context, tx pgx.Tx, rows []table.Row, watchdog *time.Timer) error {
	for chunk := range slices.Chunk(rows, s.maxStatementRows) {
		watchdog.Reset(store.ResponseTimeout)
		err := s.copyOrInsert(ctx, tx, chunk)
		if pe, ok := errors.AsType[*pgconn.PgError](err); ok && pe.Code == CodeQueryCanceled || err != nil && ctx.Err() != nil {
			s.maxStatementRows = max(len(chunk)/2, 1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// copyOrInsert writes rows with COPY if possible, and otherwise with one INSERT.
func (s *sink) copyOrInsert(ctx context.Context, tx pgx.Tx, rows []table.Row) error {
	if s.TakesColumnsFromTable() {
		return s.upsertFields(ctx, tx, rows)
	}
	if s.stmts.copy != "" && len(rows) >= MinCopyRows {
		if copied, err := s.copyRows(ctx, tx, rows); copied || err != nil {
			return err
		}
	}
	args, err := s.columnArrays(ctx, rows, table.AllColumns)
	if err != nil {
		return err
	}
	if !rows[0].MustBeNew {
		_, err = tx.Exec(ctx, s.stmts.insert, args...)
		return err
	}
	result, err := tx.Exec(ctx, s.stmts.insertNew, args...)
	if err == nil && result.RowsAffected() == 0 {
		return table.ErrRowMayBeNewer
	}
	return err
}

// columnArrays returns the arguments of the INSERT: one array for each column of set, with the values of all rows.
func (s *sink) columnArrays(ctx context.Context, rows []table.Row, set table.FieldSet) ([]any, error) {
	ids := make([][]byte, len(rows))
	lines := make([]int32, len(rows))
	columns := make([][][]byte, len(table.Select(set, s.Columns)))
	for i := range columns {
		columns[i] = make([][]byte, len(rows))
	}
	valueBuf := []byte{} // not nil, because an empty value sliced from nil would be sent as NULL
	for i := range rows {
		r := &rows[i]
		values, err := s.RowValues(ctx, r)
		if err != nil {
			return nil, err
		}
		ids[i], lines[i] = r.ID, r.Line
		for k, v := range table.Select(set, values) {
			if v.Kind != jq.Null {
				valueBuf = append(valueBuf, v.Text...)
				columns[k][i] = valueBuf[len(valueBuf)-len(v.Text):]
			}
		}
	}
	var args []any
	if !s.IsUpsert() {
		args = append(args, ids, lines)
	}
	for _, values := range columns {
		args = append(args, values)
	}
	return args, nil
}

// ensureConnected connects if there is no usable connection, creates missing tables, and builds the statements.
func (s *sink) ensureConnected(ctx context.Context) error {
	if s.conn != nil && !s.conn.IsClosed() && s.stmts.insert != "" {
		if s.TakesColumnsFromTable() {
			return s.refreshTableColumns(ctx)
		}
		return nil
	}
	s.disconnect()
	conn, err := pgx.ConnectConfig(ctx, s.connConfig)
	if err != nil {
		return err
	}
	s.conn, s.stmts = conn, sinkStatements{}
	var synchronousCommit, timeoutSettings string
	if err := conn.QueryRow(ctx, `SELECT current_setting('synchronous_commit'), (`+timeoutSettingsSQL+`)`).Scan(&synchronousCommit,
		&timeoutSettings); err != nil {
		return err
	}
	s.beginSQL = "BEGIN" + timeoutSettings
	if synchronousCommit == "off" {
		s.beginSQL += "; SET LOCAL synchronous_commit = on"
	}
	if err := s.prepareDedupTable(ctx); err != nil {
		return err
	}
	if s.stmts, err = s.buildStatements(ctx); errors.Is(err, errAwaitsRows) { // Only Write needs the statements.
		return nil
	}
	return err
}

// prepareDedupTable creates the table weir_seen if it is missing. The sink stores its dedup set there. If the user
// lacks the privileges for that table, the sink continues without it.
func (s *sink) prepareDedupTable(ctx context.Context) error {
	_, createErr := s.conn.Exec(ctx, table.CreateDedupTableSQL("bytea")) // the table may exist even if this user cannot create it
	const hasPrivilegesSQL = `SELECT coalesce(bool_and(has_table_privilege(to_regclass('weir_seen'), p)), false) FROM unnest('{SELECT,INSERT,UPDATE}'::text[]) p`
	var usable bool
	if err := s.conn.QueryRow(ctx, hasPrivilegesSQL).Scan(&usable); err != nil {
		return err
	}
	s.SetDedupEnabled(usable)
	logAttrs := []any{"sink", s.displayName, "remedy", table.CreateDedupTableSQL("bytea") + ", and grant SELECT, INSERT and UPDATE on it", "err", createErr}
	switch {
	case usable:
	case s.IsUpsert():
		s.log.Warn("upsert may not use the table weir_seen: if this node dies, an earlier line can overwrite a later one", logAttrs...)
	default:
		s.log.Info("the sink may not use the table weir_seen: if this node dies, a second result of a line is stored too", logAttrs...)
	}
	return nil
}

// handleError marks err as a bad record, a transient failure to retry, a permanent configuration error, or an error
// whose cause is unknown. It also closes the connection, unless the error may have been caused by a row.
func (s *sink) handleError(err error) error {
	if stream.IsPoison(err) {
		return err
	}
	pe, ok := errors.AsType[*pgconn.PgError](err)
	if configErr, ok := errors.AsType[*stream.ConfigError](err); ok {
		s.disconnect()
		return &stream.ConfigError{Err: fmt.Errorf("%s: %w", s.displayName, configErr.Err)}
	}
	if !ok { // The connection broke, or could not be established.
		s.disconnect()
		return stream.Retry(0, fmt.Errorf("%s: %w", s.displayName, describeConnectionError(err)))
	}
	class := ClassifyError(pe)
	switch {
	// 42P10 means that no unique key matches our ON CONFLICT clause. The user never sees that clause, so reword the error.
	case pe.Code == "42P10" && class == store.Permanent:
		pe.Message = "it has no unique key of " + s.DescribeKey()
	case pe.Code == "42501" && class == store.Permanent && s.IsUpsert() && s.stmts.insert != "": // insufficient_privilege
		pe.Message += ": upsert needs SELECT, INSERT and UPDATE"
	case pe.Code == codeNotNullViolation && pe.ColumnName != "" && !s.FillsColumn(pe.ColumnName):
		class = store.Unclassified // the sink does not fill that column, so the line is not at fault
	case pe.Code == codeUniqueViolation && s.stmts.failsOnDuplicate:
		class = store.Unclassified // without ON CONFLICT, the row may just be a redelivery
	}
	if class == store.Transient || class == store.Permanent {
		s.disconnect() // the server may have become a standby, or may be shutting down
	}
	if err = fmt.Errorf("%s: %s (SQLSTATE %s)", s.displayName, pe.Message, pe.Code); class == store.Unclassified {
		// Either the row or the database may be at fault. The field pe.Where holds the server's stack of function calls.
		return store.UnclassifiedError{Err: err, Where: pe.Where}
	}
	return class.Wrap(err)
}

// disconnect closes the connection, if there is one.
func (s *sink) disconnect() {
	if s.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout) // Close has no context, and that of Write may be canceled
	defer cancel()
	_ = s.conn.Close(ctx) // An error here cannot undo a commit.
	s.conn = nil
}

// Close closes the connection. Everything that was acked is already committed.
func (s *sink) Close() error {
	s.Finish()
	s.disconnect()
	return nil
}
