package stream

import (
	"errors"
	"time"

	"weir/internal/responsecache"
)

// ID names a record. It is comparable. It is the same on every attempt in which the handler made the same body from the same
// parent.
type ID struct {
	Source uint64 // hash of pipeline, role and partition of the tap
	Gen    uint64 // generation of the source's numbering: random, made with the source's state
	Seq    uint64 // of the root record within the generation, from 0
	Path   uint64 // hash of parent path, role and ordinal; the lowest bit says: last output of its parent
	Sum    uint64 // xxh3 of the body: equal IDs with other bodies are other records
}

// Out is what a tap or a handler makes. The slices are copied by Emit.
type Out struct {
	Body, Key []byte
	Header    map[string]string // usually nil; at most 32 entries, 4 KiB
	Port      string            // "" = ordinary edges
}

// HeaderRecord is the header that says what a record is: RecordFile, where it is a whole file. Nobody may cut such a body
// into lines, or add a newline to it. Any other record is text.
const (
	HeaderRecord = "weir-record"
	RecordFile   = "file"
)

// IsFile reports whether the body is a whole file.
func (o *Out) IsFile() bool { return o.Header != nil && o.Header[HeaderRecord] == RecordFile }

// lines is how many lines the body counts as: a file is one.
func (o *Out) lines() uint64 {
	if o.IsFile() {
		return 1
	}
	return Lines(o.Body)
}

// Record is what a handler gets. It is read-only and lent until the handler returns: clone what you keep.
type Record struct {
	ID      ID
	From    string // upstream role
	Attempt int    // from 1; only failures of the handler count, not deaths of nodes or links
	Out
	// Parts is what a role that merges gets: the parts of a fork, in the order of the fork's edges. Out is empty then.
	Parts []Record
	// KeySlot is the same for all records of a key, from 1 to 256. It is 1 in an ordered role, and 0 in a merge or where the edge has no key.
	KeySlot int
	// Repeated says that a handler may have had the record before: an attempt has failed, or a node was lost with it.
	Repeated bool
	// Calls is where weir's own handlers count their calls of a program or an endpoint. It may be nil.
	Calls *responsecache.Attempt
}

// Letter is a dead letter: a record that its role cannot handle, and why.
type Letter struct {
	Pipeline, Role string // the role that failed
	Record         Record // lent
	Reason         string
	Stderr         string // the end of what the program wrote there

	// Fork names the fork of a merge that the record is within, and Trail is its place there. A merge's own letter has no place.
	Fork  string
	Trail []byte
	// Part says that the record is no dead letter, but a part that the merge Role keeps for a replay (Inlet.KeepParts).
	Part bool
}

// Retry is an error that is not the record's fault: the record is tried again after the given time, here or on another node
// (HTTP 429, exit code 75). 0: the sender chooses the time.
func Retry(after time.Duration, err error) error { return &retryError{error: err, after: after} }

// Defer is a Retry that is about one record. Where a sink returns it, that record waits and the others go on.
func Defer(after time.Duration, err error) error {
	return &retryError{error: err, after: after, alone: true}
}

// Doubt is an error that may be the record's fault. It is a failed attempt, but it makes no dead letter: at the last attempt
// it is a Defer.
func Doubt(after time.Duration, err error) error {
	return &retryError{error: err, after: after, alone: true, counts: true}
}

// IsDeferred reports whether an error is a Defer or a Doubt.
func IsDeferred(err error) bool {
	e, ok := errors.AsType[*retryError](err)
	return ok && e.alone
}

// Poison is an error that no other attempt can help: the record is a dead letter at once (exit code 65).
func Poison(err error) error { return &poisonError{err, nil} }

// HeaderLine is the header of a dead letter that is some lines of its record. It says which: 7, or 7-9, or several of these.
const HeaderLine = "weir-line"

// PoisonLines is a Poison for some lines of a block; the others were handled. The dead letter has only these lines, and their
// numbers as HeaderLine.
func PoisonLines(err error, lines []byte, numbers string) error {
	return &poisonError{err, &poisonedLines{lines, numbers}}
}

type retryError struct {
	error
	after  time.Duration
	alone  bool // it is about one record
	counts bool // as an attempt, unless that is the last one
}

func (e *retryError) Unwrap() error { return e.error }

// ExitCode is EX_TEMPFAIL of sysexits.h.
func (e *retryError) ExitCode() int { return 75 }

// RetryAfter reports whether an error is a Retry, and what it asks for.
func RetryAfter(err error) (after time.Duration, ok bool) {
	e, ok := errors.AsType[*retryError](err)
	if !ok {
		return 0, false
	}
	return e.after, true
}

// IsPoison reports whether an error is a Poison.
func IsPoison(err error) bool {
	_, ok := errors.AsType[*poisonError](err)
	return ok
}

type poisonError struct {
	error
	lines *poisonedLines // nil: all of the record
}

type poisonedLines struct {
	body    []byte
	numbers string
}

// handledPartly reports whether an error is about some lines only: what the handler made of the others goes on.
func handledPartly(err error) bool {
	poison, ok := errors.AsType[*poisonError](err)
	return ok && poison.lines != nil
}

// of returns the part of a record that is the dead letter.
func (l *poisonedLines) of(r Record) Record {
	header := map[string]string{HeaderLine: l.numbers}
	for k, v := range r.Header {
		if k != HeaderLine {
			header[k] = v
		}
	}
	r.Body, r.Header = l.body, header
	return r
}

func (e *poisonError) Unwrap() error { return e.error }

// ExitCode is EX_DATAERR of sysexits.h.
func (e *poisonError) ExitCode() int { return 65 }

// Errors of emitting.
var (
	ErrBusy   = errors.New("no credit downstream: try again later")
	ErrClosed = errors.New("the emitter is closed: its handler has returned")
	ErrNoEdge = errors.New("no edge starts at this port")
)

// ConfigError says that a role can never work as it is configured, since its program does not exist, for example. The run
// stops at once.
type ConfigError struct{ Err error }

func (e *ConfigError) Error() string { return e.Err.Error() }
func (e *ConfigError) Unwrap() error { return e.Err }

// ExitCode is EX_CONFIG of sysexits.h.
func (e *ConfigError) ExitCode() int { return 78 }

// Limits of a record.
const (
	// RecordBytesMax is how many bytes a record's body may have by default: few enough that a window holds several
	// records.
	RecordBytesMax = 1 << 20
	// AttemptsDefault is how often a record may fail by default before it is a dead letter.
	AttemptsDefault = 3
	// handleTarget is how long a handler should take for one batch: long enough that the call is cheap, short enough that
	// no record waits long for its batch.
	handleTarget = 50 * time.Microsecond
	// burstTarget is the same where the role has a fixed number of handler loops: nothing else works while a loop is
	// between two batches. That takes 0.1 ms, and 10 ms on a busy machine. There, with a target of 20 ms, two roles of
	// mode: line took 1,700 records a second; now they take 4,000.
	burstTarget = 200 * time.Millisecond
)
