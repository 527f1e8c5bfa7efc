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
	// answerWithin is how long a server may take before the connection is taken for dead, as for the sink. A slow statement looks the
	// same, so each try that runs out of time doubles it.
	answerWithin = 30 * time.Second
	// slowAfter is how long a tap waits for the server, or for others' transactions, before status says so.
	slowAfter = 2 * time.Second
	// closeWithin is how long a server is given for a goodbye.
	closeWithin = time.Second
	// retryMin and retryMax are the pauses between two tries.
	retryMin = 100 * time.Millisecond
	retryMax = 2 * time.Second
)

// begin starts a transaction. A pooler may give each one another connection, so each makes its settings. They fix the text of values,
// and have the server end the transaction of a node that hangs.
const begin = `BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL TimeZone = 'UTC'; SET LOCAL DateStyle = 'ISO';
	SET LOCAL IntervalStyle = 'postgres'; SET LOCAL extra_float_digits = 3; SET LOCAL bytea_output = 'hex';
	SET LOCAL lock_timeout = '20s'; SET LOCAL idle_in_transaction_session_timeout = '60s'`

// readOnly is the SQLSTATE of a statement that would write.
const readOnly = "25006"

// session is a connection that is made when it is needed. One goroutine uses it at a time.
type session struct {
	*source
	pg       *pgconn.PgConn // nil: none
	settings string         // more statements for the start of a transaction, each after a semicolon
	patience time.Duration  // how long a transaction may take; 0: there is no limit
}

// transact runs do in a transaction. After an error there is no connection.
func (s *session) transact(ctx context.Context, do func(context.Context) error) (err error) {
	defer func() {
		if err != nil {
			s.close()
		}
	}()
	if s.pg == nil {
		connecting, cancel := context.WithTimeout(ctx, answerWithin)
		defer cancel()
		if s.pg, err = pgconn.ConnectConfig(connecting, s.conn); err != nil {
			return err
		}
	}
	if err := s.pg.Exec(ctx, begin+s.settings).Close(); err != nil {
		return err
	}
	if err := do(ctx); err != nil {
		return err
	}
	return s.pg.Exec(ctx, "ROLLBACK").Close()
}

// insist repeats a transaction until it succeeds, or fails in a way that lasts.
func (s *session) insist(ctx context.Context, do func(context.Context) error) error {
	defer s.fault("")
	for pause, warned := (wait.Backoff{Min: retryMin, Max: retryMax}), false; ; warned = true {
		err := s.try(ctx, do)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil && warned:
			s.Log.Info("postgres is back", "tap", s.name)
			return nil
		case err == nil:
			return nil
		}
		if err = s.named(s.judge(err)); stream.ExitCode(err) != 0 {
			return err
		}
		if s.fault(err.Error()); !warned {
			s.Log.Warn("postgres cannot be read, trying again", "err", err)
		}
		if err := text.SleepIdle(ctx, pause.Next()); err != nil {
			return err
		}
	}
}

func (s *session) try(ctx context.Context, do func(context.Context) error) error {
	defer s.asking()()
	if s.patience == 0 {
		return s.transact(ctx, do)
	}
	ctx, cancel := context.WithTimeout(ctx, s.patience)
	defer cancel()
	err := s.transact(ctx, do)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("no answer for %v", s.patience)
		s.patience = min(2*s.patience, time.Hour)
	}
	return err
}

// judge puts an error into one sentence. It has an exit code unless another try may succeed.
func (s *session) judge(err error) error {
	pe, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return connectionError(err)
	}
	err = fmt.Errorf("%s (SQLSTATE %s)", pe.Message, pe.Code)
	switch m := ClassifyError(pe); {
	case m == store.Transient && pe.Code != readOnly, pe.Code == CodeQueryCanceled && s.Query == "": // a table is then read in smaller pages
		return err
	case m == store.BadRecord:
		return text.BadDataErrorf("%v", err)
	}
	return &stream.ConfigError{Err: err}
}

// rows returns the result of a statement. NULL is "".
func (s *session) rows(ctx context.Context, sql string, args ...[]byte) (all [][]string, err error) {
	result := s.pg.ExecParams(ctx, sql, args, nil, nil, nil)
	for result.NextRow() {
		var row []string
		for _, v := range result.Values() {
			row = append(row, string(v))
		}
		all = append(all, row)
	}
	_, err = result.Close()
	return all, err
}

// row returns the only row of a statement.
func (s *session) row(ctx context.Context, sql string, args ...[]byte) ([]string, error) {
	all, err := s.rows(ctx, sql, args...)
	if err != nil {
		return nil, err
	}
	if len(all) != 1 {
		return nil, fmt.Errorf("the server sent %d rows in place of one", len(all))
	}
	return all[0], nil
}

// number reads a whole number that the server has printed. NULL is 0.
func number(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

func (s *session) close() {
	if s.pg == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeWithin) // the caller's context may be over
	defer cancel()
	_ = s.pg.Close(ctx) // nothing was written
	s.pg = nil
}

// status is why a tap waits. Its methods may be called concurrently.
type status struct {
	slow time.Duration // slowAfter, but in tests

	mu     sync.Mutex
	failed string    // the error of the last try
	held   string    // the transactions of others
	asked  time.Time // zero: no answer is awaited
}

// Waits says why the tap reads nothing; "": it reads, or there is nothing to read.
func (s *source) Waits() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch took := time.Since(s.asked); {
	case s.failed != "":
		return s.failed
	case !s.asked.IsZero() && took > s.slow:
		return fmt.Sprintf("%s: the server has not finished its answer for %v", s.name, took.Round(time.Second))
	}
	return s.held
}

func (s *status) fault(why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = why
}

func (s *status) hold(why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = why
}

// asking notes that the tap waits for the server, until the caller calls the result.
func (s *status) asking() (answered func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked = time.Now()
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.asked = time.Time{}
	}
}
