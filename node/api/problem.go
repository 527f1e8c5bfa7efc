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
	// problemContentType is the content type of a Problem.
	problemContentType = "application/problem+json"
	// problemPrefix starts the Type of every Problem from weir, which lets a client tell a Problem from other JSON.
	problemPrefix = "urn:weir:"
)

// Problem is the wire format of an Error: a problem details object (RFC 9457).
type Problem struct {
	Type   string `json:"type" doc:"urn:weir: and a word that stays the same for this kind of error" example:"urn:weir:too-many-requests"`
	Title  string `json:"title" doc:"the HTTP status in words"`
	Status int    `json:"status" doc:"the HTTP status"`
	Detail string `json:"detail" doc:"what weir prints: what went wrong, and what to do"`
	Exit   int    `json:"exit" doc:"the exit code that weir has in this case"`
}

// Error is the reason why a node rejected or failed a request. Handlers return it, and the client functions reconstruct
// it from the response. It includes an exit code, so that the CLI can exit as it would for a local error.
type Error struct {
	Status int    `json:"-"`     // HTTP status code
	Exit   int    `json:"exit"`  // exit code for the command that sent the request
	Text   string `json:"error"` // one self-contained sentence for the user, including the remedy
	// PublicText replaces Text for a client without a token. An open route must set it if Text quotes another error.
	PublicText string `json:"-"`
}

// Refusal is a class of Error, such as "not found". It pairs an HTTP status code with an exit code.
type Refusal struct{ Status, Exit int }

// The common error classes. Exit codes from 64 up are those of sysexits.h.
var (
	BadRequest   = Refusal{http.StatusBadRequest, 2}            // the request cannot be parsed
	Invalid      = Refusal{http.StatusUnprocessableEntity, 2}   // the request is well-formed but invalid
	BadData      = Refusal{http.StatusUnprocessableEntity, 65}  // a record or a document is invalid
	BadConfig    = Refusal{http.StatusUnprocessableEntity, 78}  // a pipeline definition is invalid
	NotFound     = Refusal{http.StatusNotFound, 2}              // a name is unknown
	Misplaced    = Refusal{http.StatusConflict, 2}              // the request does not apply to this cluster or pipeline
	Conflict     = Refusal{http.StatusConflict, 1}              // the operation failed, or conflicts with the current state
	NotYet       = Refusal{http.StatusConflict, 75}             // the current state does not allow it, but a later one may
	Busy         = Refusal{http.StatusTooManyRequests, 75}      // a queue is full
	Unavailable  = Refusal{http.StatusServiceUnavailable, 75}   // there is no leader, or the node is not ready
	NoAnswer     = Refusal{http.StatusBadGateway, 69}           // another node, or an HTTP worker that processes jobs, does not respond
	Unauthorized = Refusal{http.StatusUnauthorized, exitDenied} // the token is missing or invalid
	Forbidden    = Refusal{http.StatusForbidden, exitDenied}    // the client lacks permission
)

// Errorf returns an *Error of this class.
func (r Refusal) Errorf(format string, args ...any) error {
	return Errorf(r.Status, r.Exit, format, args...)
}

// ErrLeft is the error for requests that are still in progress when their node shuts down. Exit code 69 is
// EX_UNAVAILABLE.
var ErrLeft = Errorf(http.StatusServiceUnavailable, 69, "the node that was asked has left")

// Errorf returns an *Error with the given HTTP status code and exit code.
func Errorf(status, exit int, format string, args ...any) error {
	return &Error{Status: status, Exit: exit, Text: fmt.Sprintf(format, args...)}
}

func (e *Error) Error() string { return e.Text }

// ExitCode returns the exit code for the command that sent the request.
func (e *Error) ExitCode() int { return e.Exit }

// Temporary reports whether a retry of the same request may succeed, for example because the pipeline was busy or there
// was no leader.
//
// Status 429 (Too Many Requests) is not always temporary. After too many unauthorized requests, a server responds to
// further ones with 429 instead of explaining the rejection. Such a response has the exit code exitDenied, which means
// that permission is lacking.
func (e *Error) Temporary() bool {
	return e.Status == http.StatusServiceUnavailable || e.Status == http.StatusTooManyRequests && e.Exit != exitDenied
}

// GetStatus implements StatusError of huma, the HTTP framework that serves the API.
func (e *Error) GetStatus() int { return e.Status }

// ContentType implements huma.ContentTypeFilter.
func (e *Error) ContentType(string) string { return problemContentType }

// GetHeaders implements huma.HeadersError.
func (e *Error) GetHeaders() http.Header {
	switch e.Status {
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return http.Header{"Retry-After": {"1"}}
	case http.StatusUnauthorized:
		return http.Header{"Www-Authenticate": {serverauth.BearerChallenge}}
	}
	return nil
}

// asProblem converts e to its wire format.
func (e *Error) asProblem() Problem {
	title := http.StatusText(e.Status)
	name := problemPrefix + strings.ReplaceAll(strings.ToLower(title), " ", "-")
	return Problem{Type: name, Title: title, Status: e.Status, Detail: e.Text, Exit: e.Exit}
}

// errorToProblem converts an error to a Problem, and returns other values unchanged. huma applies it to every response
// body.
func errorToProblem(v any) any {
	switch e := v.(type) {
	case *Error:
		return e.asProblem()
	case *huma.ErrorModel: // a request that failed validation, or a handler's error that is not an *Error
		texts := make([]string, len(e.Errors))
		for i, detail := range e.Errors {
			texts[i] = strings.TrimPrefix(detail.Location+": "+detail.Message, ": ")
		}
		exit := 2 // usage error
		if e.Status >= http.StatusInternalServerError {
			exit = 1 // general failure
		}
		return (&Error{Status: e.Status, Exit: exit, Text: cmp.Or(strings.Join(texts, "; "), e.Detail)}).asProblem()
	}
	return v
}

// asError returns the *Error in err's chain, or else wraps the text of err as an internal server error.
func asError(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	return &Error{Status: http.StatusInternalServerError, Exit: 1, Text: err.Error()}
}

// Refuse rejects a request by writing err as its error response.
func Refuse(w http.ResponseWriter, err error) {
	e := asError(err)
	w.Header().Set("Content-Type", problemContentType)
	maps.Copy(w.Header(), e.GetHeaders())
	w.WriteHeader(e.Status)
	_ = writeJSON(w, e.asProblem()) // a write error means that the client has disconnected
}
