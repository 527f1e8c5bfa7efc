package endpoint

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"weir/internal/expr/urltemplate"
	"weir/internal/failure/breaker"
	"weir/stream"
)

// maxErrorBodyBytes is how much of an error response is read and searched for secrets. It exceeds the amount that is shown,
// so that truncation cannot cut a secret in two and leave its first half visible.
const maxErrorBodyBytes = 4 << 10

// outageStatuses are the statuses with which a gateway reports that its server is down, or a service that it is overloaded.
// Those above 520 are in no standard, but widely used.
var outageStatuses = []int{http.StatusBadGateway, 521, 522, 523, 529, 530}

// A StatusPolicy maps an endpoint's HTTP responses to errors that tell the data path whether to retry a record or make
// it a dead letter.
type StatusPolicy struct {
	// Dead lists the statuses that make a dead letter, and Retry those that cause a later retry. Both override the
	// default meaning of a status.
	Dead, Retry []int
	Secrets     urltemplate.Secrets // removed from error messages
	// SendsCredential makes status 401 an outage, because the credential is the same for every record.
	SendsCredential bool
	// NonIdempotent makes status 502 use an attempt, because the server behind the gateway may have done the work.
	NonIdempotent bool
}

// Classify returns nil for a 2xx response. Otherwise it returns an error, with secrets redacted, that has the breaker.Class
// of the status and the response's Retry-After. A Bad status is a stream.Poison, and an Unavailable one a stream.Retry.
func (p StatusPolicy) Classify(resp *http.Response, body []byte) error {
	status, pause := resp.StatusCode, parseRetryAfter(resp, time.Now())
	if status/100 == 2 {
		return nil
	}
	text := p.Secrets.Redact(string(body[:min(len(body), maxErrorBodyBytes)]))
	text = text[:min(len(text), maxExcerptBytes)] // Keep only as many bytes as an error message shows.
	redacted := &http.Response{StatusCode: status, Status: p.Secrets.Redact(resp.Status), Header: resp.Header}
	plain := redacted.Status
	if words := strings.Fields(strings.ToValidUTF8(text, "?")); len(words) > 0 {
		plain += ": " + strings.Join(words, " ")
	}
	outcome := classifyStatus(redacted, []byte(text), time.Now()) // Outcome adds a hint for a status such as 401.
	_, asksForRetry := stream.RetryAfter(outcome)
	mayBeCarriedOut := (status == http.StatusFound || status == http.StatusSeeOther) && !onlyReads(resp.Request.Method)
	var err error
	switch {
	case mayBeCarriedOut && !slices.Contains(p.Retry, status):
		return stream.Poison(fmt.Errorf("%s: %w; %s", redacted.Status, ErrSeeOther, p.Secrets.Redact(describeRedirect(resp))))
	case slices.Contains(p.Dead, status):
		return breaker.MarkWithPause(stream.Poison(errors.New(plain)), breaker.Bad, pause)
	case slices.Contains(p.Retry, status):
		err = stream.Defer(pause, errors.New(plain)) // Only this record waits; the others proceed.
	case status == http.StatusUnauthorized && p.SendsCredential:
		err = stream.Retry(pause, errors.New(plain+" (the credential was rejected)"))
	case status == http.StatusBadGateway && p.NonIdempotent:
		err = fmt.Errorf("%s (%w)", plain, breaker.ErrUncertain)
	case status/100 == 3:
		return fmt.Errorf("%s: %s", redacted.Status, p.Secrets.Redact(describeRedirect(resp)))
	case asksForRetry && !rejectsEveryRequest(status), pause > 0, slices.Contains(outageStatuses, status):
		err = stream.Retry(pause, errors.New(outcome.Error()))
	default:
		err = errors.New(outcome.Error())
	}
	class, _ := breaker.Classify(err)
	return breaker.MarkWithPause(statusError{err, status}, class, pause)
}

// A statusError is the failure of a request that has got a response.
type statusError struct {
	error
	status int
}

func (e statusError) Unwrap() error { return e.error }

// statusOf returns the status of the response that has caused err, or 0.
func statusOf(err error) int {
	e, _ := errors.AsType[statusError](err)
	return e.status
}

// isOverload reports whether err has a status that a service uses both for an outage and to shed excess requests.
func isOverload(err error) bool {
	status := statusOf(err)
	return status == http.StatusServiceUnavailable || slices.Contains(outageStatuses, status)
}

// isRateLimit reports whether the endpoint has rejected a request because it gets too many.
func isRateLimit(err error) bool {
	retryAfter, _ := stream.RetryAfter(err)
	return retryAfter > 0 && statusOf(err) != 0 || statusOf(err) == http.StatusTooManyRequests
}
