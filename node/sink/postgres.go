package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	pg "weir/internal/connector/postgres"
	"weir/internal/step/jq"
	"weir/stream"
)

// serverTimeout is how long a server may take to answer before the connection is taken for dead
// and the Write is tried on another: longer than any of them stalls by itself, and as long as an
// HTTP endpoint gets.
const serverTimeout = 30 * time.Second

// timeouts selects the statements that make the server give up before serverTimeout, unless its own limits are shorter. Its error then
// tells a lock, which is waited for, from a slow row. The numbers are milliseconds.
const timeouts = `SELECT coalesce(string_agg('; SET LOCAL ' || name || ' = ' || most, ''), '')
	FROM (VALUES ('lock_timeout', 20000), ('statement_timeout', 25000)) v (name, most)
	WHERE extract(epoch FROM current_setting(name)::interval) * 1000 NOT BETWEEN 1 AND most`

// Postgres is a sink that makes each line of a record a row of a table: id, the record's ID of 40 bytes; line, its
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
func Postgres(url, table string, columns ...Column) (stream.Sink, error) {
	return OpenPostgres(url, TableConfig{Table: table, Columns: columns})
}

// OpenPostgres is Postgres with all settings. It connects when the first record comes.
func OpenPostgres(url string, of TableConfig) (stream.Sink, error) {
	cfg, err := pg.ParseURL(url, "weir")
	if err != nil {
		return nil, err
	}
	s := &postgres{
		cfg: cfg, schema: shapeOf(of), progress: progress{role: of.Role}, log: cmp.Or(of.Log, slog.New(slog.DiscardHandler)),
		written: of.Table, statementRows: rowsMax,
		name: fmt.Sprintf("postgres at %s, table %s", net.JoinHostPort(cfg.Host, strconv.Itoa(int(cfg.Port))), of.Table),
	}
	s.trials = newTrials(s, &s.progress, of)
	return s, nil
}

type postgres struct {
	schema
	cfg     *pgx.ConnConfig
	written string // the name of the table, as the user has written it
	table   string // quoted, as it was found
	name    string // in errors

	log *slog.Logger

	trials   // has Load and Write
	progress progress

	statementRows int // the most rows of a statement: fewer after one that took too long

	conn  *pgx.Conn  // nil: none
	begin string     // begins a transaction that is durable when it is committed
	sql   statements // made for the table when conn was; the zero value: that was not to be
}

func (s *postgres) transact(ctx context.Context, apart bool, do func(transaction) error) error {
	return lookAgain(s.conn != nil, func() error { return s.try(ctx, apart, s.fields.skipping(do)) })
}

func (s *postgres) try(ctx context.Context, apart bool, do func(transaction) error) error {
	try, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	clock := time.AfterFunc(serverTimeout, func() { cancel(fmt.Errorf("no answer for %v", serverTimeout)) })
	defer clock.Stop()
	err := s.connect(try)
	if err != nil {
		err = s.judge(err)
	} else if err = s.work(try, apart, do, clock); err != nil && !isJudged(err) {
		err = s.judge(err)
	}
	switch {
	case err == nil:
		s.statementRows = min(s.statementRows+s.statementRows/32+1, rowsMax)
	case ctx.Err() != nil:
		s.drop()
		return context.Cause(ctx)
	case try.Err() != nil:
		s.drop()
		return stream.Retry(0, fmt.Errorf("%s: %w", s.name, context.Cause(try)))
	}
	return err
}

// work does one transaction. What it inserts sets the clock back.
func (s *postgres) work(ctx context.Context, apart bool, do func(transaction) error, clock *time.Timer) error {
	begin := s.begin
	if apart {
		begin += "; SET CONSTRAINTS ALL IMMEDIATE; SAVEPOINT weir"
	}
	return pgx.BeginTxFunc(ctx, s.conn, pgx.TxOptions{BeginQuery: begin}, func(tx pgx.Tx) error {
		return do(transaction{
			check: s.checker(ctx),
			insert: func(part []row) error {
				if apart {
					return s.insertApart(ctx, tx, part, clock)
				}
				return s.insertRows(ctx, tx, part, clock)
			},
			query: func(sql string, args ...any) (value []byte, err error) {
				if err = tx.QueryRow(ctx, sql, args...).Scan(&value); errors.Is(err, pgx.ErrNoRows) {
					err = nil
				}
				return value, err
			},
		})
	})
}

// insertApart inserts rows, and takes back these rows alone if they are refused.
func (s *postgres) insertApart(ctx context.Context, tx pgx.Tx, part []row, clock *time.Timer) error {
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
	if failed = s.judge(failed); !isRefusal(failed) {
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
		return errDuplicate
	case pe.Code == notUnique && ofPostgres(pe) == ofRecord:
		return stream.Poison(errors.New(failed.Error()))
	}
	return failed
}

// insertRows inserts rows by statements that take no longer than they may.
func (s *postgres) insertRows(ctx context.Context, tx pgx.Tx, all []row, clock *time.Timer) error {
	for part := range slices.Chunk(all, s.statementRows) {
		clock.Reset(serverTimeout)
		err := s.insertAll(ctx, tx, part)
		if pe, ok := errors.AsType[*pgconn.PgError](err); ok && pe.Code == timedOut || err != nil && ctx.Err() != nil {
			s.statementRows = max(len(part)/2, 1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// insertAll writes rows by COPY if it can, and else by an INSERT.
func (s *postgres) insertAll(ctx context.Context, tx pgx.Tx, part []row) error {
	if s.sql.copy != "" && len(part) >= copyRowsMin {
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
func (s *postgres) arrays(ctx context.Context, part []row) ([]any, error) {
	ids, lines, columns := make([][]byte, len(part)), make([]int32, len(part)), make([][][]byte, len(s.columns))
	for i := range columns {
		columns[i] = make([][]byte, len(part))
	}
	texts := []byte{} // never nil, which is NULL
	for i := range part {
		r := &part[i]
		values, err := s.fields.of(ctx, r)
		if err != nil {
			return nil, err
		}
		ids[i], lines[i] = r.id, r.line
		for k, v := range values {
			if v.kind != jq.Null {
				texts = append(texts, v.text...)
				columns[k][i] = texts[len(texts)-len(v.text):]
			}
		}
	}
	var args []any
	if !s.upserts() {
		args = append(args, ids, lines)
	}
	for _, values := range columns {
		args = append(args, values)
	}
	return args, nil
}

// connect connects where there is no connection, and readies the table.
func (s *postgres) connect(ctx context.Context) error {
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
	if s.begin = "BEGIN" + limits; durable == "off" {
		s.begin += "; SET LOCAL synchronous_commit = on"
	}
	if s.upserts() {
		if err := s.findProgress(ctx); err != nil {
			return err
		}
	}
	s.sql, err = s.statements(ctx)
	return err
}

// findProgress makes the table of progress where there is none. A user without the rights for it goes on without it.
func (s *postgres) findProgress(ctx context.Context) error {
	_, made := s.conn.Exec(ctx, createProgress("bytea")) // it may be there, though this user may not make it
	const may = `SELECT coalesce(bool_and(has_table_privilege(to_regclass('weir_seen'), p)), false) FROM unnest('{SELECT,INSERT,UPDATE}'::text[]) p`
	if err := s.conn.QueryRow(ctx, may).Scan(&s.progress.kept); err != nil {
		return err
	}
	if !s.progress.kept {
		s.log.Warn("upsert may not use the table weir_seen: if this node dies, an earlier line can overwrite a later one",
			"sink", s.name, "remedy", createProgress("bytea")+", and grant SELECT, INSERT and UPDATE on it", "err", made)
	}
	return nil
}

// judge says what is to be done about an error.
func (s *postgres) judge(err error) error {
	if stream.IsPoison(err) {
		return err
	}
	pe, ok := errors.AsType[*pgconn.PgError](err)
	if config, ok := errors.AsType[*stream.ConfigError](err); ok {
		s.drop()
		return &stream.ConfigError{Err: fmt.Errorf("%s: %w", s.name, config.Err)}
	}
	if !ok { // the connection, or there was none
		s.drop()
		return stream.Retry(0, fmt.Errorf("%s: %w", s.name, network(err)))
	}
	m := ofPostgres(pe)
	switch {
	case pe.Code == "42P10" && m == lasts: // its own words are about the ON CONFLICT of ours
		pe.Message = "it has no unique key of " + s.keyInWords()
	case pe.Code == "42501" && m == lasts && s.upserts() && s.sql.insert != "":
		pe.Message += ": upsert needs SELECT, INSERT and UPDATE"
	case pe.Code == notNull && pe.ColumnName != "" && !s.fills(pe.ColumnName):
		m = unknown // no line has a say in that column
	case pe.Code == notUnique && s.sql.plain:
		m = unknown // the row may have come twice
	}
	if m == passes || m == lasts {
		s.drop() // it may have become a standby, or end
	}
	if err = fmt.Errorf("%s: %s (SQLSTATE %s)", s.name, pe.Message, pe.Code); m == unknown {
		return doubt{error: err, where: pe.Where}
	}
	return m.wrap(err)
}

// network is the innermost cause of an error of the network, which needs no name of ours in it.
func network(err error) error {
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) {
		return errors.New("no answer in time")
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return dns
	}
	return err
}

// closeWithin is how long a server is given for a goodbye.
const closeWithin = time.Second

// drop gives the connection up.
func (s *postgres) drop() {
	if s.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeWithin) // Close has no context, and Write's may be over
	defer cancel()
	_ = s.conn.Close(ctx) // what was committed is
	s.conn = nil
}

// Close ends the connection. All that was acked is committed.
func (s *postgres) Close() error {
	s.drop()
	return nil
}
