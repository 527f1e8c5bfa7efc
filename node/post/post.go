// Package post, which programs that use weir do not need, says what the answer of an HTTP endpoint means for the record that was posted to
// it. Roles that work by HTTP and sinks that end there read it alike. It is pure: it posts nothing.
package post

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/stream"
)

const (
	// HeaderBytesMax is the most that an answer's header may have, in bytes.
	HeaderBytesMax = 64 << 10
	// AnswerShown is how much of an answer that is no 2xx an error carries, in bytes.
	AnswerShown = 200
	// refusedPause is the shortest one after a refusal: somebody must act.
	refusedPause = 5 * time.Second
)

// later are the answers that ask for the same request at another time.
var later = []int{
	http.StatusRequestTimeout, http.StatusLocked, http.StatusTooEarly, http.StatusTooManyRequests,
	http.StatusServiceUnavailable, http.StatusInsufficientStorage,
}

// refusals are the answers to whoever asks, whatever the record is, and what to look after. A token
// that has expired or a URL with a mistake must not make dead letters of all that comes.
var refusals = map[int]string{
	http.StatusUnauthorized:                  "are its credentials right?",
	http.StatusPaymentRequired:               "is the account in order?",
	http.StatusForbidden:                     "may they post there?",
	http.StatusNotFound:                      "is the url right?",
	http.StatusMethodNotAllowed:              "does the url take that method?",
	http.StatusProxyAuthRequired:             "does the proxy know us?",
	http.StatusGone:                          "is the url still right?",
	http.StatusRequestURITooLong:             "is the url right?",
	http.StatusUnsupportedMediaType:          "does it need another Content-Type in header?",
	http.StatusMisdirectedRequest:            "is the host of the url right?",
	http.StatusUpgradeRequired:               "does the url take plain HTTP?",
	http.StatusRequestHeaderFieldsTooLarge:   "is the header too large?",
	http.StatusNetworkAuthenticationRequired: "does the network know us?",
}

// Name is what errors call an endpoint: its scheme and host. All else of a URL may be secret, also
// its path. A URL that cannot be used is a *stream.ConfigError.
func Name(text string) (string, error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" { // the text may hold the password
		return "", &stream.ConfigError{Err: errors.New("http: the URL cannot be read: write it as https://HOST/PATH")}
	}
	return "post " + u.Scheme + "://" + u.Host, nil
}

// Outcome says what an answer means by its status; start is the beginning of its body. 2xx is nil. 408, 423,
// 425, 429, 503 and 507 are a stream.Retry, after as long as Retry-After says where it does, and so is each of the
// refusals, after 5 s at least; another 4xx is a stream.Poison; a redirect, which would lose the body, a
// *stream.ConfigError. Of the rest the endpoint may be to blame or the record.
func Outcome(resp *http.Response, start []byte, now time.Time) error {
	err := errors.New(resp.Status)
	ask, refused := refusals[resp.StatusCode]
	if refused {
		err = fmt.Errorf("%w (%s)", err, ask)
	}
	if text := strings.Join(strings.Fields(strings.ToValidUTF8(string(start), "?")), " "); text != "" {
		err = fmt.Errorf("%w: %s", err, text)
	}
	after := RetryAfter(resp, now)
	switch status := resp.StatusCode; {
	case status >= 200 && status < 300:
		return nil
	case status >= 300 && status < 400:
		return &stream.ConfigError{Err: fmt.Errorf("%s: a redirect is not followed: name the address that it leads to", resp.Status)}
	case slices.Contains(later, status):
		return stream.Retry(after, err)
	case refused:
		return stream.Retry(max(after, refusedPause), err)
	case status >= 400 && status < 500:
		return stream.Poison(err)
	}
	return err
}

// IsRefusal reports whether a status says that the endpoint does not know the path, or us. Some endpoints mean one record by it.
func IsRefusal(status int) bool { return refusals[status] != "" }

// RetryAfter is how long an answer asks to wait, in seconds or by a date (RFC 9110 section 10.2.3); 0: it does not. The date is
// by the clock of the endpoint, which its answer shows where it has a Date.
func RetryAfter(resp *http.Response, now time.Time) time.Duration {
	text := resp.Header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		return time.Duration(seconds) * time.Second
	}
	until, err := http.ParseTime(text)
	if err != nil {
		return 0
	}
	if sent, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		now = sent
	}
	return max(until.Sub(now), 0)
}

// SetHeaders gives a request the headers of a record, each as Weir-Header-NAME. A value is percent-encoded, as a path in
// a URL: HTTP has no others. A name that HTTP does not allow is left out.
func SetHeaders(to http.Header, of map[string]string) {
	for name, value := range of {
		if name == "" || strings.ContainsFunc(name, func(c rune) bool {
			return (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && !strings.ContainsRune("-_.", c)
		}) {
			continue
		}
		to.Set("Weir-Header-"+name, encoded(value))
	}
}

// encoded writes what is no printable ASCII, spaces and percent signs as %XX.
func encoded(s string) string {
	var b strings.Builder
	for _, c := range []byte(s) {
		if c <= ' ' || c > '~' || c == '%' {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}
