package sink

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	sqlite3 "modernc.org/sqlite/lib"

	pg "weir/internal/connector/postgres"
	"weir/stream"
)

// meaning is what an error of a store says about a Write.
type meaning int

const (
	unknown  meaning = iota // its code does not tell
	ofRecord                // the store does not take the record
	passes                  // the store takes it later
	lasts                   // somebody must change the store or the pipeline
)

// wrap makes an error of this meaning one that a table may return.
func (m meaning) wrap(err error) error {
	switch m {
	case ofRecord:
		return stream.Poison(err)
	case passes:
		return stream.Retry(0, err)
	case lasts:
		return &stream.ConfigError{Err: err}
	}
	return doubt{error: err}
}

// doubt is an error of unknown meaning. No Write returns one.
type doubt struct {
	error
	where string // the functions in which Postgres has met it
	late  bool   // see table.late
}

func isDoubt(err error) bool {
	_, ok := errors.AsType[doubt](err)
	return ok
}

// errDuplicate says that a row has the ID and the line of one that the table has.
var errDuplicate = stream.Poison(errors.New("the table has the row already"))

// isRefusal reports whether an error may be about the rows.
func isRefusal(err error) bool { return stream.IsPoison(err) || isDoubt(err) }

// isJudged reports whether an error has been given its meaning.
func isJudged(err error) bool { return stream.ExitCode(err) != 0 || isDoubt(err) }

const (
	// patienceMax is how long an error of unknown meaning is waited out: longer than a failover or a restart takes.
	patienceMax = 5 * time.Minute
	// patienceFirst is the same for a store that has taken nothing yet. Little work is lost, and the user is likely to be there.
	patienceFirst = 30 * time.Second
)

// patience remembers since when a store has had errors of unknown meaning. The zero value has seen none.
type patience struct {
	endless bool          // it is never over
	limit   time.Duration // 0 = patienceFirst
	since   time.Time
}

func (p *patience) succeeded() { p.limit, p.since = patienceMax, time.Time{} }

// over notes an error of unknown meaning. It returns the error that stops the run, or nil if the sink is to wait.
func (p *patience) over(err error) error {
	if p.since.IsZero() {
		p.since = time.Now()
	}
	if limit := cmp.Or(p.limit, patienceFirst); !p.endless && time.Since(p.since) >= limit {
		return &stream.ConfigError{Err: fmt.Errorf("%v (tried for %v)", err, limit)}
	}
	return nil
}

// judge makes an error that is not about a row one that a Write may return.
func (p *patience) judge(m meaning, err error) error {
	if m != unknown {
		return m.wrap(err)
	}
	return cmp.Or(p.over(err), stream.Retry(0, errors.New(err.Error())))
}

// Codes of SQLSTATE.
const (
	notNull   = "23502"
	notUnique = "23505"
	timedOut  = pg.TimedOut
)

// ofPostgres is the meaning of an error of Postgres.
func ofPostgres(e *pgconn.PgError) meaning {
	return [...]meaning{pg.Unknown: unknown, pg.OfData: ofRecord, pg.Passes: passes, pg.Lasts: lasts}[pg.MeaningOf(e)]
}

// sqliteCodes are the primary result codes that tell (sqlite.org/rescode.html).
var sqliteCodes = map[int]meaning{
	sqlite3.SQLITE_ERROR:      lasts, // no such column, and the like
	sqlite3.SQLITE_PERM:       lasts,
	sqlite3.SQLITE_BUSY:       passes,
	sqlite3.SQLITE_LOCKED:     passes,
	sqlite3.SQLITE_NOMEM:      passes,
	sqlite3.SQLITE_READONLY:   lasts,
	sqlite3.SQLITE_IOERR:      passes,
	sqlite3.SQLITE_CORRUPT:    lasts,
	sqlite3.SQLITE_FULL:       passes,
	sqlite3.SQLITE_CANTOPEN:   lasts,
	sqlite3.SQLITE_PROTOCOL:   passes,
	sqlite3.SQLITE_SCHEMA:     passes,
	sqlite3.SQLITE_TOOBIG:     ofRecord,
	sqlite3.SQLITE_CONSTRAINT: ofRecord,
	sqlite3.SQLITE_MISMATCH:   ofRecord,
	sqlite3.SQLITE_NOTADB:     lasts,
}
