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

	"weir/internal/connector/store"
	"weir/internal/connector/table"
	"weir/internal/step/jq"
	"weir/stream"
)

// timeouts selects the statements that make the server give up before serverTimeout, unless its own limits are shorter. Its error then
// tells a lock, which is waited for, from a slow row. The numbers are milliseconds.
const timeouts = `SELECT coalesce(string_agg('; SET LOCAL ' || name || ' = ' || most, ''), '')
	FROM (VALUES ('lock_timeout', 20000), ('statement_timeout', 25000)) v (name, most)
	WHERE extract(epoch FROM current_setting(name)::interval) * 1000 NOT BETWEEN 1 AND most`

// NewSink returns a sink that makes each line of a record a row of a table: id, the record's ID of 40 bytes; line, its
// number in the record from 0; and body. It makes the table where there is none, at any time. A table of yours needs
// these columns (body as text, varchar, json, jsonb or bytea), a unique index on (id, line), and defaults for all
// other columns. With columns given, the table has these instead of body; the column of a header or of a field of JSON
// may have any type that its text can be cast to.
//
// The ack: the rows are committed, as durable as the server's fsync makes that. The sink turns synchronous_commit on
// for itself. A record that comes twice, to any node, is there once.
//
// The sink waits for a server that is away, full or read-only. A row that the table refuses (no JSON, a NUL in text, a
// constraint) is a stream.Poison; of a block only that line is. So is a row that fails for another reason while others go in. If none
// goes in, the error is a stream.Defer, and in the end a *stream.ConfigError. No error shows the URL's password.
func NewSink(url string, of table.Config) (stream.Sink, error) {
	cfg, err := ParseURL(url, "weir")
	if err != nil {
		return nil, err
	}
	s := &sink{
		cfg: cfg, log: cmp.Or(of.Log, slog.New(slog.DiscardHandler)),
		written: of.Table, statementRows: table.MaxBatchRows,
		name: fmt.Sprintf("postgres at %s, table %s", net.JoinHostPort(cfg.Host, strconv.Itoa(int(cfg.Port))), of.Table),
	}
	s.Writer = table.NewWriter(s, of)
	return s, nil
}

type sink struct {
	*table.Writer
	cfg     *pgx.ConnConfig
	written string // the name of the table, as the user has written it
	table   string // quoted, as it was found
	name    string // in errors

	log *slog.Logger

	statementRows int // the most rows of a statement: fewer after one that took too long

	conn  *pgx.Conn  // nil: none
	begin string     // begins a transaction that is durable when it is committed
	sql   statements // prepared for the table after connecting; zero if that has failed
}

func (s *sink) IsOpen() bool { return s.conn != nil }

func (s *sink) Transact(ctx context.Context, apart bool, do func(table.Transaction) error) error {
	try, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	clock := time.AfterFunc(store.ResponseTimeout, func() { cancel(fmt.Errorf("no answer for %v", store.ResponseTimeout)) })
	defer clock.Stop()
	err := s.connect(try)
	if err != nil {
		err = s.judge(err)
	} else if err = s.work(try, apart, do, clock); err != nil && !store.HasErrorClass(err) {
		err = s.judge(err)
	}
	switch {
	case err == nil:
		s.statementRows = min(s.statementRows+s.statementRows/32+1, table.MaxBatchRows)
	case ctx.Err() != nil:
		s.drop()
		return context.Cause(ctx)
	case try.Err() != nil:
		s.drop()
		return stream.Retry(0, fmt.Errorf("%s: %w", s.name, context.Cause(try)))
	}
	return err
}

// work runs one transaction. Each insert restarts the timeout.
func (s *sink) work(ctx context.Context, apart bool, do func(table.Transaction) error, clock *time.Timer) error {
	begin := s.begin
	if apart {
		begin += "; SET CONSTRAINTS ALL IMMEDIATE; SAVEPOINT weir"
	}
	return pgx.BeginTxFunc(ctx, s.conn, pgx.TxOptions{BeginQuery: begin}, func(tx pgx.Tx) error {
		return do(table.Transaction{
			Insert: func(part []table.Row) error {
				if apart {
					return s.insertApart(ctx, tx, part, clock)
				}
				return s.insertRows(ctx, tx, part, clock)
			},
			Query: func(sql string, args ...any) (value []byte, err error) {
				if err = tx.QueryRow(ctx, sql, args...).Scan(&value); errors.Is(err, pgx.ErrNoRows) {
					err = nil
				}
				return value, err
			},
		})
	})
}

// insertApart inserts rows, and takes back these rows alone if they are refused.
func (s *sink) insertApart(ctx context.Context, tx pgx.Tx, part []table.Row, clock *time.Timer) error {
	// The search makes statements smaller by itself, and one slow row must not slow down all later Writes.
	defer func(rows int) {
		if ctx.Err() == nil {
			s.statementRows = rows
		}
	}(s.statementRows)
	failed := s.insertRows(ctx, tx, part, clock)
	if failed == nil {
		_, err := tx.Exec(ctx, "RELEASE weir; SAVEPOINT weir")
		return err
	}
	pe, _ := errors.AsType[*pgconn.PgError](failed)
	if failed = s.judge(failed); !store.MayBeBadRecord(failed) {
		return failed
	}
	if _, err := tx.Exec(ctx, "ROLLBACK TO weir"); err != nil {
		return err
	}
	if pe == nil || len(part) > 1 {
		return failed
	}
	switch duplicate, err := s.isDuplicate(ctx, pe); {
	case err != nil:
		return err
	case duplicate:
		return table.ErrDuplicate
	case pe.Code == notUnique && ClassifyError(pe) == store.BadRecord:
		return stream.Poison(errors.New(failed.Error()))
	}
	return failed
}

// insertRows inserts rows by statements that take no longer than they may.
func (s *sink) insertRows(ctx context.Context, tx pgx.Tx, all []table.Row, clock *time.Timer) error {
	for part := range slices.Chunk(all, s.statementRows) {
		clock.Reset(store.ResponseTimeout)
		err := s.insertAll(ctx, tx, part)
		if pe, ok := errors.AsType[*pgconn.PgError](err); ok && pe.Code == CodeQueryCanceled || err != nil && ctx.Err() != nil {
			s.statementRows = max(len(part)/2, 1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// insertAll writes rows by COPY if it can, and else by an INSERT.
func (s *sink) insertAll(ctx context.Context, tx pgx.Tx, part []table.Row) error {
	if s.sql.copy != "" && len(part) >= MinCopyRows {
		if done, err := s.copyRows(ctx, tx, part); done || err != nil {
			return err
		}
	}
	args, err := s.arrays(ctx, part)
	if err == nil {
		_, err = tx.Exec(ctx, s.sql.insert, args...)
	}
	return err
}

// arrays are the arguments of the INSERT: one for each column, with the values of all rows.
func (s *sink) arrays(ctx context.Context, part []table.Row) ([]any, error) {
	ids := make([][]byte, len(part))
	lines := make([]int32, len(part))
	columns := make([][][]byte, len(s.Columns))
	for i := range columns {
		columns[i] = make([][]byte, len(part))
	}
	texts := []byte{} // never nil, which is NULL
	for i := range part {
		r := &part[i]
		values, err := s.RowValues(ctx, r)
		if err != nil {
			return nil, err
		}
		ids[i], lines[i] = r.ID, r.Line
		for k, v := range values {
			if v.Kind != jq.Null {
				texts = append(texts, v.Text...)
				columns[k][i] = texts[len(texts)-len(v.Text):]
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

// connect connects where there is no connection, and readies the table.
func (s *sink) connect(ctx context.Context) error {
	if s.conn != nil && !s.conn.IsClosed() && s.sql.insert != "" {
		return nil
	}
	s.drop()
	conn, err := pgx.ConnectConfig(ctx, s.cfg)
	if err != nil {
		return err
	}
	s.conn, s.sql = conn, statements{}
	var durable, limits string
	if err := conn.QueryRow(ctx, `SELECT current_setting('synchronous_commit'), (`+timeouts+`)`).Scan(&durable, &limits); err != nil {
		return err
	}
	s.begin = "BEGIN" + limits
	if durable == "off" {
		s.begin += "; SET LOCAL synchronous_commit = on"
	}
	if err := s.findProgress(ctx); err != nil {
		return err
	}
	s.sql, err = s.statements(ctx)
	return err
}

// findProgress makes the table of progress where there is none. A user without the rights for it goes on without it.
func (s *sink) findProgress(ctx context.Context) error {
	_, made := s.conn.Exec(ctx, table.CreateDedupTableSQL("bytea")) // it may be there, though this user may not make it
	const may = `SELECT coalesce(bool_and(has_table_privilege(to_regclass('weir_seen'), p)), false) FROM unnest('{SELECT,INSERT,UPDATE}'::text[]) p`
	var kept bool
	if err := s.conn.QueryRow(ctx, may).Scan(&kept); err != nil {
		return err
	}
	s.SetDedupEnabled(kept)
	about := []any{"sink", s.name, "remedy", table.CreateDedupTableSQL("bytea") + ", and grant SELECT, INSERT and UPDATE on it", "err", made}
	switch {
	case kept:
	case s.IsUpsert():
		s.log.Warn("upsert may not use the table weir_seen: if this node dies, an earlier line can overwrite a later one", about...)
	default:
		s.log.Info("the sink may not use the table weir_seen: if this node dies, a second result of a line is stored too", about...)
	}
	return nil
}

// judge says what is to be done about an error.
func (s *sink) judge(err error) error {
	if stream.IsPoison(err) {
		return err
	}
	pe, ok := errors.AsType[*pgconn.PgError](err)
	if config, ok := errors.AsType[*stream.ConfigError](err); ok {
		s.drop()
		return &stream.ConfigError{Err: fmt.Errorf("%s: %w", s.name, config.Err)}
	}
	if !ok { // The connection has failed, or could not be made.
		s.drop()
		return stream.Retry(0, fmt.Errorf("%s: %w", s.name, connectionError(err)))
	}
	m := ClassifyError(pe)
	switch {
	case pe.Code == "42P10" && m == store.Permanent: // The server's message is about our ON CONFLICT clause, which the user never sees.
		pe.Message = "it has no unique key of " + s.DescribeKey()
	case pe.Code == "42501" && m == store.Permanent && s.IsUpsert() && s.sql.insert != "":
		pe.Message += ": upsert needs SELECT, INSERT and UPDATE"
	case pe.Code == notNull && pe.ColumnName != "" && !s.FillsColumn(pe.ColumnName):
		m = store.Unclassified // no line has a say in that column
	case pe.Code == notUnique && s.sql.plain:
		m = store.Unclassified // the row may have come twice
	}
	if m == store.Transient || m == store.Permanent {
		s.drop() // it may have become a standby, or end
	}
	if err = fmt.Errorf("%s: %s (SQLSTATE %s)", s.name, pe.Message, pe.Code); m == store.Unclassified {
		return store.UnclassifiedError{Err: err, Where: pe.Where}
	}
	return m.Wrap(err)
}

// drop gives the connection up.
func (s *sink) drop() {
	if s.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeWithin) // Close has no context, and Write's may be over
	defer cancel()
	_ = s.conn.Close(ctx) // An error here cannot undo a commit.
	s.conn = nil
}

// Close ends the connection. All that was acked is committed.
func (s *sink) Close() error {
	s.drop()
	return nil
}
