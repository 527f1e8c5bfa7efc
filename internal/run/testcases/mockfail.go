package testcases

// How a mock fails.

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"weir/internal/connector/endpoint"
	"weir/internal/pipefile"
	"weir/stream"
	"weir/topology"
)

// These exit codes have a meaning for a program's record (sysexits.h).
const (
	exitData     = 65
	exitTempfail = 75
	exitMax      = 255
)

// failureOf returns what the real role makes of a call that fails as the mock says; nil: no call fails. No retry waits.
func failureOf(r pipefile.Role, m Mock) error {
	if m.Status == 0 && m.Fail == 0 {
		return nil
	}
	if r.HTTP == nil {
		return failureOfProgram(r, cmp.Or(m.Status, 1))
	}
	status := cmp.Or(m.Status, http.StatusInternalServerError)
	resp := &http.Response{StatusCode: status, Status: fmt.Sprint(status, " ", http.StatusText(status))}
	err := endpoint.StatusPolicy{Dead: r.HTTP.Dead, Retry: r.HTTP.Retry}.Classify(resp, nil)
	if doubtful, ok := errors.AsType[*endpoint.AmbiguousError](err); ok { // It counts as it does while other records succeed.
		return doubtful.Err
	}
	if _, later := stream.RetryAfter(err); later {
		return stream.Retry(time.Millisecond, errors.New(resp.Status))
	}
	return err
}

func failureOfProgram(r pipefile.Role, code int) error {
	err := fmt.Errorf("exit %d", code)
	switch {
	case slices.Contains(r.OK, code):
		return nil
	case code == exitData:
		return stream.Poison(err)
	case code == exitTempfail:
		return stream.Retry(time.Millisecond, err)
	}
	return err
}

// checkFailure says why a role's mock cannot fail as it is written, or returns "".
func checkFailure(r pipefile.Role, m Mock) string {
	_, later := stream.RetryAfter(failureOf(r, m))
	switch {
	case m.Status == 0 && m.Fail == 0:
	case r.Mode == topology.KindWhole:
		return "cannot fail, since the role has mode: whole"
	case r.HTTP != nil && m.Status != 0 && m.Status < http.StatusOK:
		return fmt.Sprintf("has status: %d, but an endpoint answers with 200 to 599", m.Status)
	case r.HTTP == nil && m.Status > exitMax:
		return fmt.Sprintf("has status: %d, but a program exits with at most %d", m.Status, exitMax)
	case later && m.Fail == 0:
		return fmt.Sprintf("has status: %d, which is retried for ever: say how often it comes, as in fail: 2", m.Status)
	}
	return ""
}

// failures counts the calls of a mock for each record.
type failures struct {
	err   error // nil: no call fails
	first int   // So many calls fail; 0: all.

	mu    sync.Mutex
	calls map[stream.ID]int
}

// next returns the error of the next call for a record.
func (f *failures) next(id stream.ID) error {
	if f.err == nil || f.first == 0 {
		return f.err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls[id]++
	if f.calls[id] > f.first {
		return nil
	}
	return f.err
}
