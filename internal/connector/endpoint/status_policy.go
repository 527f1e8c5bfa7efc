package endpoint

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"weir/internal/urltemplate"
	"weir/node/post"
	"weir/stream"
)

const (
	// maxErrorBodyBytes is how much of an error response is read and searched for secrets. It exceeds the amount that
	// is shown, so that truncation cannot cut a secret in two and leave its first half visible.
	maxErrorBodyBytes = 4 << 10
	// isolatedRejectionDelay is how long a record must keep being rejected before the record, and not the endpoint, is held
	// to be at fault. It applies if only a few records are being rejected, and no later request has succeeded.
	isolatedRejectionDelay = 8 * time.Second
)

// A StatusPolicy maps an endpoint's HTTP responses to errors that tell package stream whether to retry a record or make
// it a dead letter.
type StatusPolicy struct {
	// Dead lists the statuses that make a dead letter, and Retry those that cause a later retry. Both override the
	// default meaning of a status.
	Dead, Retry []int
	Secrets     urltemplate.Secrets // removed from error messages
}

// Classify returns nil for a 2xx response. Otherwise it returns an error, with secrets redacted, whose type says whether
// to retry the record, make it a dead letter, or stop the run. A rejection that could be the fault of either the endpoint
// or the record, such as a 404, is an *AmbiguousError.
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
	switch {
	case slices.Contains(p.Dead, resp.StatusCode):
		return stream.Poison(errors.New(message))
	case slices.Contains(p.Retry, resp.StatusCode):
		return stream.Defer(post.RetryAfter(resp, time.Now()), errors.New(message)) // Only this record waits; the others proceed.
	}
	// Outcome applies the defaults: a retry for statuses such as 429 and 503, and a dead letter for most other 4xx.
	err := post.Outcome(redacted, []byte(text), time.Now())
	// A refusal is a status such as 401 or 404, which usually concerns the URL or the client rather than the record. Pause
	// is the delay before the next try, and Alone the delay after which an isolated failure is blamed on the record.
	if after, _ := stream.RetryAfter(err); post.IsRefusal(resp.StatusCode) {
		return &AmbiguousError{Err: errors.New(err.Error()), Pause: after, Alone: isolatedRejectionDelay}
	}
	return err
}
