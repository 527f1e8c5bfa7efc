package api

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"weir/internal/base/serverauth"
)

const (
	// problemType is the content type of a Problem.
	problemType = "application/problem+json"
	// problemPrefix begins the type of a Problem.
	problemPrefix = "urn:weir:"
)

// Problem is an Error as HTTP carries it (RFC 9457).
type Problem struct {
	Type   string `json:"type" doc:"urn:weir: and a word that stays the same for this kind of error" example:"urn:weir:too-many-requests"`
	Title  string `json:"title" doc:"the HTTP status in words"`
	Status int    `json:"status" doc:"the HTTP status"`
	Detail string `json:"detail" doc:"what weir prints: why not, and what to do"`
	Exit   int    `json:"exit" doc:"the exit code that weir has in this case"`
}

// Error is why a node did not do what it was asked: one sentence for the user, who may be far away.
type Error struct {
	Status int    `json:"-"`     // of HTTP
	Exit   int    `json:"exit"`  // the exit code of a command that asked
	Text   string `json:"error"` // with the remedy
}

// Refusal is a kind of Error: an HTTP status, and the exit code that goes with it.
type Refusal struct{ Status, Exit int }

// The usual kinds of Error.
var (
	BadRequest   = Refusal{http.StatusBadRequest, 2}            // the request cannot be read
	Invalid      = Refusal{http.StatusUnprocessableEntity, 2}   // the request can be read, but asks for what cannot be
	BadData      = Refusal{http.StatusUnprocessableEntity, 65}  // a record or a document is wrong
	BadConfig    = Refusal{http.StatusUnprocessableEntity, 78}  // a pipeline is wrong
	NotFound     = Refusal{http.StatusNotFound, 2}              // a name is unknown
	Misplaced    = Refusal{http.StatusConflict, 2}              // the request does not fit the cluster or the pipeline
	Conflict     = Refusal{http.StatusConflict, 1}              // what was asked has failed, or contradicts the state
	NotYet       = Refusal{http.StatusConflict, 75}             // the state does not allow it now
	Busy         = Refusal{http.StatusTooManyRequests, 75}      // a queue is full
	Unavailable  = Refusal{http.StatusServiceUnavailable, 75}   // nobody leads, or the node is not ready
	NoAnswer     = Refusal{http.StatusBadGateway, 69}           // another node or a processor does not answer
	Unauthorized = Refusal{http.StatusUnauthorized, exitDenied} // the token is missing or wrong
	Forbidden    = Refusal{http.StatusForbidden, exitDenied}    // the caller lacks the right
)

// Errorf makes an Error of this kind.
func (r Refusal) Errorf(format string, args ...any) error {
	return Errorf(r.Status, r.Exit, format, args...)
}

// ErrLeft ends what a node was asked and has not done.
var ErrLeft = Errorf(http.StatusServiceUnavailable, 69, "the node that was asked has left")

// Errorf makes an Error with that HTTP status and exit code.
func Errorf(status, exit int, format string, args ...any) error {
	return &Error{Status: status, Exit: exit, Text: fmt.Sprintf(format, args...)}
}

func (e *Error) Error() string { return e.Text }

// ExitCode is the exit code of a command that asked.
func (e *Error) ExitCode() int { return e.Exit }

// Temporary reports whether the same request may succeed later: the pipeline is busy, or nobody leads.
func (e *Error) Temporary() bool {
	return e.Status == http.StatusServiceUnavailable || e.Status == http.StatusTooManyRequests && e.Exit != exitDenied
}

// GetStatus is part of huma.StatusError.
func (e *Error) GetStatus() int { return e.Status }

// ContentType is part of huma.ContentTypeFilter.
func (e *Error) ContentType(string) string { return problemType }

// GetHeaders is part of huma.HeadersError.
func (e *Error) GetHeaders() http.Header {
	switch e.Status {
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return http.Header{"Retry-After": {"1"}}
	case http.StatusUnauthorized:
		return http.Header{"Www-Authenticate": {serverauth.BearerChallenge}}
	}
	return nil
}

// problem is the Error as it is sent.
func (e *Error) problem() Problem {
	title := http.StatusText(e.Status)
	name := problemPrefix + strings.ReplaceAll(strings.ToLower(title), " ", "-")
	return Problem{Type: name, Title: title, Status: e.Status, Detail: e.Text, Exit: e.Exit}
}

// toProblem turns an error that is to be sent into a Problem. Other values stay as they are.
func toProblem(v any) any {
	switch e := v.(type) {
	case *Error:
		return e.problem()
	case *huma.ErrorModel: // a request that does not fit the document, or an error that is no *Error
		texts := make([]string, len(e.Errors))
		for i, one := range e.Errors {
			texts[i] = strings.TrimPrefix(one.Location+": "+one.Message, ": ")
		}
		exit := 2
		if e.Status >= http.StatusInternalServerError {
			exit = 1
		}
		return (&Error{Status: e.Status, Exit: exit, Text: cmp.Or(strings.Join(texts, "; "), e.Detail)}).problem()
	}
	return v
}

// asError returns err as an Error.
func asError(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	return &Error{Status: http.StatusInternalServerError, Exit: 1, Text: err.Error()}
}

// Refuse answers a request with an error.
func Refuse(w http.ResponseWriter, err error) {
	e := asError(err)
	w.Header().Set("Content-Type", problemType)
	maps.Copy(w.Header(), e.GetHeaders())
	w.WriteHeader(e.Status)
	_ = encode(w, e.problem()) // the client has gone: there is nobody to tell
}
