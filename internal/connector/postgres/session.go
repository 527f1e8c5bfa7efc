package postgres

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"weir/internal/base/wait"
	"weir/internal/connector/store"
	"weir/internal/connector/text"
	"weir/stream"
)

const (
	// responseTimeout is how long the server may take before the connection is considered dead. The sink uses the same
	// value. A slow statement is indistinguishable from a dead connection, so each attempt that times out doubles
	// session.txTimeout, the limit for the next attempt.
	responseTimeout = 30 * time.Second
	// defaultWaitReportDelay is how long a tap waits before the node's status shows the reason.
	defaultWaitReportDelay = 2 * time.Second
	// closeTimeout limits the graceful shutdown of a connection.
	closeTimeout = time.Second
	// minRetryDelay and maxRetryDelay bound the backoff between two attempts of a transaction.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 2 * time.Second
)

// beginReadOnlySQL starts a transaction. The settings are local to it, because a connection pooler may run each
// transaction on a different connection. They make the text format of values independent of the server's defaults, and
// make the server abort the transaction of a node that hangs.
const beginReadOnlySQL = `BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL TimeZone = 'UTC'; SET LOCAL DateStyle = 'ISO';
	SET LOCAL IntervalStyle = 'postgres'; SET LOCAL extra_float_digits = 3; SET LOCAL bytea_output = 'hex';
	SET LOCAL lock_timeout = '20s'; SET LOCAL idle_in_transaction_session_timeout = '60s'`

// codeReadOnlyTransaction is the SQLSTATE of a statement that tries to write in a read-only transaction.
const codeReadOnlyTransaction = "25006"

// session runs the read-only transactions of a tap, or of the `lookup` step, which queries the database for its input
// lines. It connects on demand, and closes the connection after any error, so that the next transaction starts from a
// clean state. It is not safe for concurrent use.
type session struct {
	*dataSource                // the configuration and the waitStatus of the tap or step
	conn        *pgconn.PgConn // nil if not connected
	setupSQL    string         // extra statements to run after BEGIN, each preceded by a semicolon
	txTimeout   time.Duration  // time limit of a transaction; 0 means none
}

// runTx runs fn in a transaction, and connects first if necessary. It closes the connection on any error.
func (s *session) runTx(ctx context.Context, fn func(context.Context) error) (err error) {
	defer func() {
		if err != nil {
			s.close()
		}
	}()
	if s.conn == nil {
		connectCtx, cancel := context.WithTimeout(ctx, responseTimeout)
		defer cancel()
		if s.conn, err = pgconn.ConnectConfig(connectCtx, s.connConfig); err != nil {
			return err
		}
	}
	if err := s.conn.Exec(ctx, beginReadOnlySQL+s.setupSQL).Close(); err != nil {
		return err
	}
	if err := fn(ctx); err != nil {
		return err
	}
	return s.conn.Exec(ctx, "ROLLBACK").Close()
}

// runTxWithRetry repeats a transaction until it succeeds, fails permanently, or ctx is done.
func (s *session) runTxWithRetry(ctx context.Context, fn func(context.Context) error) error {
	defer s.setLastError("")
	for backoff, warned := (wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}), false; ; warned = true {
		err := s.runTxWithTimeout(ctx, fn)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil && warned:
			s.Log.Info("postgres is reachable again", "tap", s.displayName)
			return nil
		case err == nil:
			return nil
		}
		// An error that must stop the run carries the exit code for weir. Any other error is retried.
		if err = s.wrapError(s.classifyError(err)); stream.ExitCode(err) != 0 {
			return err
		}
		if s.setLastError(err.Error()); !warned {
			s.Log.Warn("postgres cannot be read, trying again", "err", err)
		}
		// Sleep through the helper that the taps share, which counts the delay as idle time in the tap's metrics.
		if err := text.SleepIdle(ctx, backoff.Next()); err != nil {
			return err
		}
	}
}

// runTxWithTimeout makes one attempt at a transaction within txTimeout. If the attempt times out, it doubles
// txTimeout, up to an hour.
func (s *session) runTxWithTimeout(ctx context.Context, fn func(context.Context) error) error {
	defer s.trackRequest()()
	if s.txTimeout == 0 {
		return s.runTx(ctx, fn)
	}
	ctx, cancel := context.WithTimeout(ctx, s.txTimeout)
	defer cancel()
	err := s.runTx(ctx, fn)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("no response for %v", s.txTimeout)
		s.txTimeout = min(2*s.txTimeout, time.Hour)
	}
	return err
}

// classifyError condenses err into one sentence. The result carries an exit code (see stream.ExitCode) if the error
// is permanent, and none if a retry may succeed.
func (s *session) classifyError(err error) error {
	pe, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return describeConnectionError(err)
	}
	err = fmt.Errorf("%s (SQLSTATE %s)", pe.Message, pe.Code)
	if pe.Routine == rowSecurityRoutine {
		err = fmt.Errorf("%w: %s", err, rowSecurityRemedy)
	}
	switch class := ClassifyError(pe); {
	// Transient errors may go away on a retry, except for a statement that tries to write, since the transaction is always
	// read-only. A statement timeout is retried if the tap reads a table, because it then selects fewer rows. If it runs the
	// user's own SQL (s.Query), that would only time out again.
	case class == store.Transient && pe.Code != codeReadOnlyTransaction, pe.Code == CodeQueryCanceled && s.Query == "":
		return err
	case class == store.BadRecord:
		return text.BadDataErrorf("%v", err)
	}
	return &stream.ConfigError{Err: err}
}

// queryRows runs a statement, and returns all rows of its result as text. NULL is returned as "".
func (s *session) queryRows(ctx context.Context, sql string, args ...[]byte) (rows [][]string, err error) {
	result := s.conn.ExecParams(ctx, sql, args, nil, nil, nil)
	for result.NextRow() {
		var row []string
		for _, v := range result.Values() {
			row = append(row, string(v))
		}
		rows = append(rows, row)
	}
	_, err = result.Close()
	return rows, err
}

// queryRow is like queryRows for a statement that must return exactly one row.
func (s *session) queryRow(ctx context.Context, sql string, args ...[]byte) ([]string, error) {
	rows, err := s.queryRows(ctx, sql, args...)
	if err != nil {
		return nil, err
	}
	if len(rows) != 1 {
		return nil, fmt.Errorf("the server sent %d rows in place of one", len(rows))
	}
	return rows[0], nil
}

// parseInt parses an integer that the server has printed. It returns 0 for NULL.
func parseInt(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

func (s *session) close() {
	if s.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout) // the caller's context may already be canceled
	defer cancel()
	_ = s.conn.Close(ctx) // the session never writes, so an error loses nothing
	s.conn = nil
}

// waitStatus records why a tap is waiting, for the node's status output. It is safe for concurrent use.
type waitStatus struct {
	waitReportDelay time.Duration // defaultWaitReportDelay, except in tests

	mu        sync.Mutex
	lastError string // error of the latest attempt, while it is being retried
	// openTxWaitReason describes another client's open transaction. A tap that reads a table waits for it to end, because it
	// may still commit rows that sort before those that the tap would read next.
	openTxWaitReason string
	requestStartedAt time.Time // zero if no request is in flight
}

// Waits returns, from the embedded waitStatus, why the tap is not making progress. It returns "" if the tap is reading, or
// if there is nothing to read.
func (s *dataSource) Waits() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch elapsed := time.Since(s.requestStartedAt); {
	case s.lastError != "":
		return s.lastError
	case !s.requestStartedAt.IsZero() && elapsed > s.waitReportDelay:
		return fmt.Sprintf("%s: the server has not finished its response for %v", s.displayName, elapsed.Round(time.Second))
	}
	return s.openTxWaitReason
}

func (s *waitStatus) setLastError(message string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastError = message
}

func (s *waitStatus) setOpenTxWaitReason(reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.openTxWaitReason = reason
}

// trackRequest records that the tap is waiting for the server, until the caller calls done.
func (s *waitStatus) trackRequest() (done func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requestStartedAt = time.Now()
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.requestStartedAt = time.Time{}
	}
}
