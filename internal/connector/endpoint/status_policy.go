package endpoint

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"weir/internal/breaker"
	"weir/internal/urltemplate"
	"weir/node/post"
	"weir/stream"
)

// maxErrorBodyBytes is how much of an error response is read and searched for secrets. It exceeds the amount that is shown,
// so that truncation cannot cut a secret in two and leave its first half visible.
const maxErrorBodyBytes = 4 << 10

// outageStatuses are the statuses with which a gateway reports that its server is down, or a service that it is overloaded.
// Those above 520 are in no standard, but widely used.
var outageStatuses = []int{http.StatusBadGateway, 521, 522, 523, 529, 530}

// A StatusPolicy maps an endpoint's HTTP responses to errors that tell package stream whether to retry a record or make
// it a dead letter.
type StatusPolicy struct {
	// Dead lists the statuses that make a dead letter, and Retry those that cause a later retry. Both override the
	// default meaning of a status.
	Dead, Retry []int
	Secrets     urltemplate.Secrets // removed from error messages
	// SingleAttempt is set for attempts: 1. No check can then show that a rejection with Retry-After is no outage.
	SingleAttempt bool
}

// Classify returns nil for a 2xx response. Otherwise it returns an error, with secrets redacted, whose type says whether
// to retry the record, make it a dead letter, or stop the run. The error also has a breaker.Class, and
// carries the response's Retry-After.
func (p StatusPolicy) Classify(resp *http.Response, body []byte) error {
	if resp.StatusCode/100 == 2 {
		return nil
	}
	text := p.Secrets.Redact(string(body[:min(len(body), maxErrorBodyBytes)]))
	text = text[:min(len(text), post.AnswerShown)] // Keep only as many bytes as an error message shows.
	redacted := &http.Response{StatusCode: resp.StatusCode, Status: p.Secrets.Redact(resp.Status), Header: resp.Header}
	message := redacted.Status
	if words := strings.Fields(strings.ToValidUTF8(text, "?")); len(words) > 0 {
		message += ": " + strings.Join(words, " ")
	}
	status, pause := resp.StatusCode, post.RetryAfter(resp, time.Now())
	// Outcome applies the defaults: a retry for statuses such as 429 and 503, and a dead letter for most other 4xx.
	err := post.Outcome(redacted, []byte(text), time.Now())
	class, _ := breaker.Classify(err)
	switch {
	case slices.Contains(p.Dead, status):
		err, class = stream.Poison(errors.New(message)), breaker.Final
	case slices.Contains(p.Retry, status):
		err, class = stream.Defer(pause, errors.New(message)), breaker.Transient // Only this record waits; the others proceed.
	case status < 400:
	case post.IsRefusal(status) && pause == 0: // A status such as 401 or 404 usually concerns the URL or the client.
		err, class = errors.New(err.Error()), breaker.Denied
	case p.SingleAttempt && stream.IsPoison(err):
		class = breaker.Rejected
	case (class != breaker.Transient || post.IsRefusal(status)) && pause > 0, slices.Contains(outageStatuses, status):
		err, class = errors.New(err.Error()), breaker.Unavailable
	case stream.IsPoison(err):
		class = breaker.Rejected
	}
	if class == breaker.Transient && (pause > 0 || status == http.StatusTooManyRequests) {
		class = breaker.Throttled
	}
	if class != breaker.Final && (status == http.StatusServiceUnavailable || slices.Contains(outageStatuses, status)) {
		err = overloadError{err}
	}
	return breaker.MarkWithPause(err, class, pause)
}

// An overloadError is a status that a service uses both for an outage and to shed excess requests.
type overloadError struct{ error }

func (e overloadError) Unwrap() error { return e.error }

func isOverload(err error) bool {
	_, ok := errors.AsType[overloadError](err)
	return ok
}
