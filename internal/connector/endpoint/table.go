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
	// answerRead is how much of a refusal is searched for secrets, in bytes: more than is shown, so that none is cut in two.
	answerRead = 4 << 10
	// refusedAlone is how long the last few records are refused before they are to blame.
	refusedAlone = 8 * time.Second
)

// StatusPolicy says what answers mean.
type StatusPolicy struct {
	Dead, Retry []int // statuses that make a dead letter, and that ask for later, whatever post.Outcome says
	Secrets     urltemplate.Secrets
}

// Classify is post.Outcome without secrets. A refusal, such as 404, is a *Doubtful.
func (t StatusPolicy) Classify(resp *http.Response, body []byte) error {
	if resp.StatusCode/100 == 2 {
		return nil
	}
	text := t.Secrets.Redact(string(body[:min(len(body), answerRead)]))
	text = text[:min(len(text), post.AnswerShown)]
	shown := &http.Response{StatusCode: resp.StatusCode, Status: t.Secrets.Redact(resp.Status), Header: resp.Header}
	said := shown.Status
	if words := strings.Fields(strings.ToValidUTF8(text, "?")); len(words) > 0 {
		said += ": " + strings.Join(words, " ")
	}
	switch {
	case slices.Contains(t.Dead, resp.StatusCode):
		return stream.Poison(errors.New(said))
	case slices.Contains(t.Retry, resp.StatusCode):
		return stream.Defer(post.RetryAfter(resp, time.Now()), errors.New(said))
	}
	err := post.Outcome(shown, []byte(text), time.Now())
	if after, _ := stream.RetryAfter(err); post.IsRefusal(resp.StatusCode) {
		return &AmbiguousError{Err: errors.New(err.Error()), Pause: after, Alone: refusedAlone}
	}
	return err
}
