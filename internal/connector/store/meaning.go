package store

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"weir/internal/base/health"
	"weir/stream"
)

// Meaning is what an error of a store says about a Write.
type Meaning int

// The meanings of errors.
const (
	Unknown  Meaning = iota // its code does not tell
	OfRecord                // the store does not take the record
	Passes                  // the store takes it later
	Lasts                   // somebody must change the store or the pipeline
)

// Wrap marks an error with this meaning.
func (m Meaning) Wrap(err error) error {
	switch m {
	case OfRecord:
		return stream.Poison(err)
	case Passes:
		return stream.Retry(0, err)
	case Lasts:
		return &stream.ConfigError{Err: health.Local(err)} // A login or a file may differ between machines.
	}
	return Doubt{Err: err}
}

// Doubt is an error of unknown meaning. No Write returns one.
type Doubt struct {
	Err   error
	Where string // the functions in which Postgres has met it
	Late  bool   // it may come from a trigger that runs after the unique keys are checked
}

func (d Doubt) Error() string { return d.Err.Error() }

// IsDoubt reports whether an error is a Doubt.
func IsDoubt(err error) bool {
	_, ok := errors.AsType[Doubt](err)
	return ok
}

// IsRefusal reports whether an error may be about the rows.
func IsRefusal(err error) bool { return stream.IsPoison(err) || IsDoubt(err) }

// IsJudged reports whether an error has been given its meaning.
func IsJudged(err error) bool { return stream.ExitCode(err) != 0 || IsDoubt(err) }

const (
	// PatienceMax is how long an error of unknown meaning is waited out: longer than a failover or a restart takes.
	PatienceMax = 5 * time.Minute
	// PatienceFirst is the same for a store that has taken nothing yet. Little work is lost, and the user is likely to be there.
	PatienceFirst = 30 * time.Second
)

// Patience remembers since when a store has had errors of unknown meaning. The zero value has seen none.
type Patience struct {
	Endless bool          // it is never over
	limit   time.Duration // 0 = patienceFirst
	Since   time.Time     // of the first error since the last success
}

// Succeeded notes that the store has taken a Write.
func (p *Patience) Succeeded() { p.limit, p.Since = PatienceMax, time.Time{} }

// Over notes an error of unknown meaning. It returns the error that stops the run, or nil if the sink is to wait.
func (p *Patience) Over(err error) error {
	if p.Since.IsZero() {
		p.Since = time.Now()
	}
	if limit := cmp.Or(p.limit, PatienceFirst); !p.Endless && time.Since(p.Since) >= limit {
		return &stream.ConfigError{Err: health.Local(fmt.Errorf("%v (tried for %v)", err, limit))}
	}
	return nil
}

// Judge returns what a Write reports for an error that is not about a row. An unknown error is retried until the patience is over.
func (p *Patience) Judge(m Meaning, err error) error {
	if m != Unknown {
		return m.Wrap(err)
	}
	return cmp.Or(p.Over(err), stream.Retry(0, errors.New(err.Error())))
}
