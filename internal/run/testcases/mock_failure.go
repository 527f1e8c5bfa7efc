package testcases

// "weir test" runs the test cases that a user has written for a pipeline. A test case can replace the HTTP endpoint or
// the program of a role with a mock. This file implements the mock's keys "status" and "fail", which make calls fail.

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/internal/expr/urltemplate"
	"weir/internal/pipefile"
	"weir/internal/worker/endpoint"
	"weir/stream"
	"weir/topology"
)

const (
	// A program exits with exitCodeDataErr (EX_DATAERR) to make its record a dead letter, and with exitCodeTempFail
	// (EX_TEMPFAIL) to have it retried later.
	exitCodeDataErr  = 65
	exitCodeTempFail = 75
	maxExitCode      = 255
)

// mockError returns the error that the real role r would produce for a call that fails as m prescribes, or nil if no
// call fails. m.Status is the HTTP status or exit code of a failing call. m.Fail is the number of calls that fail for
// each record, and if only m.Status is set, all of them do. Retry delays are shortened to a millisecond.
func mockError(r pipefile.Role, m Mock) error {
	if m.Status == 0 && m.Fail == 0 {
		return nil
	}
	if r.HTTP == nil {
		return programExitError(r, cmp.Or(m.Status, 1))
	}
	status := cmp.Or(m.Status, http.StatusInternalServerError)
	resp := &http.Response{StatusCode: status, Status: fmt.Sprint(status, " ", http.StatusText(status))}
	resp.Request = &http.Request{Method: strings.ToUpper(r.HTTP.Method)}
	hasCredential := urltemplate.HasCredential(string(r.HTTP.URL), r.HTTP.Headers())
	// The role's settings list the statuses that make a record a dead letter (Dead), and those that cause a retry (Retry).
	err := endpoint.StatusPolicy{Dead: r.HTTP.Dead, Retry: r.HTTP.Retry, SendsCredential: hasCredential}.Classify(resp, nil)
	if _, isRetry := stream.RetryAfter(err); isRetry {
		return stream.Retry(time.Millisecond, errors.New(resp.Status))
	}
	return err
}

// programExitError returns the error that role r would produce if its program exited with code.
func programExitError(r pipefile.Role, code int) error {
	err := fmt.Errorf("exit %d", code)
	switch {
	case slices.Contains(r.OK, code): // OK lists the exit codes that count as success.
		return nil
	case code == exitCodeDataErr:
		return stream.Poison(err)
	case code == exitCodeTempFail:
		return stream.Retry(time.Millisecond, err)
	}
	return err
}

// validateMockFailure explains why the failure that m prescribes is invalid for role r, or returns "" if it is valid.
func validateMockFailure(r pipefile.Role, m Mock) string {
	_, isRetry := stream.RetryAfter(mockError(r, m))
	switch {
	case m.Status == 0 && m.Fail == 0:
	case r.Mode == topology.KindWhole:
		return "cannot fail, since the role has mode: whole"
	case r.HTTP != nil && m.Status != 0 && m.Status < http.StatusOK:
		return fmt.Sprintf("has status: %d, but an endpoint responds with 200 to 599", m.Status)
	case r.HTTP == nil && m.Status > maxExitCode:
		return fmt.Sprintf("has status: %d, but a program exits with at most %d", m.Status, maxExitCode)
	case isRetry && m.Fail == 0:
		return fmt.Sprintf("has status: %d, which is retried forever: set the number of failures, as in fail: 2", m.Status)
	}
	return ""
}

// failureInjector makes the first calls of a mock fail, counting separately for each record.
type failureInjector struct {
	err         error // nil if no call fails
	numFailures int   // failing calls per record; 0 means that all calls fail

	mu    sync.Mutex
	calls map[stream.ID]int
}

// nextError counts a call for the given record, and returns its error, or nil if the call succeeds.
func (f *failureInjector) nextError(id stream.ID) error {
	if f.err == nil || f.numFailures == 0 {
		return f.err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls[id]++
	if f.calls[id] > f.numFailures {
		return nil
	}
	return f.err
}
