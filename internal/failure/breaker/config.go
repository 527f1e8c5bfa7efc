package breaker

import (
	"cmp"
	"math"
	"time"
)

const (
	// DefaultAfter is how many records may fail in a row without opening the breaker.
	DefaultAfter = 8
	// DefaultTimeout is how long a batch run waits while all calls of a role fail.
	DefaultTimeout = 5 * time.Minute
	// DefaultFirstTimeout replaces DefaultTimeout until a call has succeeded, because a mistake in the program or the request
	// is then more likely than an outage.
	DefaultFirstTimeout = 30 * time.Second
)

// A Policy says what a role does during an outage.
type Policy int

const (
	// Wait keeps the records waiting for as long as the outage lasts.
	Wait Policy = iota
	// StopWhenStalled is for batch runs, to which rules 4 and 5 apply.
	StopWhenStalled
	// Ignore gives the role no breaker.
	Ignore
)

// Limits holds the key `outage` of a role. The zero value selects the defaults.
type Limits struct {
	IsOff   bool          // the breaker never opens, and never stops a run
	After   int           // replaces DefaultAfter
	Timeout time.Duration // replaces both DefaultTimeout and DefaultFirstTimeout
}

// maxStreak returns how many records may fail in a row without opening the breaker.
func (l Limits) maxStreak() int {
	if l.IsOff {
		return math.MaxInt
	}
	return cmp.Or(l.After, DefaultAfter)
}

func (l Limits) timeout(hasSucceeded bool) time.Duration {
	if hasSucceeded {
		return cmp.Or(l.Timeout, DefaultTimeout)
	}
	return cmp.Or(l.Timeout, DefaultFirstTimeout)
}

// Config describes the role that a Breaker protects.
type Config struct {
	Policy Policy
	Limits Limits
	Service
}

// Service describes what a handler calls.
type Service struct {
	IsEndpoint bool
	IsFunction bool // the role has a function in Python or JavaScript
	// KeepsState is set for a long-running program, which may keep a total for each key, for example.
	KeepsState bool
	// Caches is set if the handler may succeed without a call. It then reports its calls through Guard.Succeeded.
	Caches bool
	// ProbesBlocks is set if the handler calls Guard.ProbeBlock itself, so that it can keep the line's response.
	ProbesBlocks bool
}

// Caller is implemented by a handler or a sink whose role needs a breaker.
type Caller interface {
	// CalledService describes the handler's service. ok is false if there is none.
	CalledService() (s Service, ok bool)
}

// ServiceOf returns the service of a handler, if the handler is a Caller and has one.
func ServiceOf(handler any) (s Service, ok bool) {
	if c, isCaller := handler.(Caller); isCaller {
		return c.CalledService()
	}
	return s, false
}
