package endpoint

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/stream"
)

const (
	// maxHeaderBytes is the maximum size of a response's headers, in bytes.
	maxHeaderBytes = 64 << 10
	// maxExcerptBytes is the length of a response excerpt: how many bytes of the body of a non-2xx response are included in
	// an error message.
	maxExcerptBytes = 200
	// minEndpointRejectionDelay is the shortest delay before a retry after a status in endpointRejectionHints. It is long,
	// because a person has to fix the cause.
	minEndpointRejectionDelay = 5 * time.Second
)

// transientStatuses are the status codes that mean that the same request should be sent again later.
var transientStatuses = []int{
	http.StatusRequestTimeout, http.StatusLocked, http.StatusTooEarly, http.StatusTooManyRequests,
	http.StatusServiceUnavailable, http.StatusInsufficientStorage,
}

// endpointRejectionHints lists the status codes with which an endpoint rejects every request from this client,
// regardless of the record, each with a hint for the user. These are retried, because an expired token or a mistyped
// URL must not turn all records into dead letters.
var endpointRejectionHints = map[int]string{
	http.StatusUnauthorized:                  "check the credentials",
	http.StatusPaymentRequired:               "check the account's billing",
	http.StatusForbidden:                     "check the permissions of the credentials",
	http.StatusNotFound:                      "check the url",
	http.StatusMethodNotAllowed:              "check the method",
	http.StatusProxyAuthRequired:             "check the proxy credentials",
	http.StatusGone:                          "check that the url still exists",
	http.StatusRequestURITooLong:             "check the url",
	http.StatusUnsupportedMediaType:          "check the Content-Type in header",
	http.StatusMisdirectedRequest:            "check the host of the url",
	http.StatusUpgradeRequired:               "check whether the url requires HTTPS",
	http.StatusRequestHeaderFieldsTooLarge:   "check the size of the headers",
	http.StatusNetworkAuthenticationRequired: "log in to the network first",
}

// classifyStatus classifies a response by its status code. bodyPrefix is the start of its body, for the error message.
//
//   - 2xx returns nil.
//   - A redirect is a *stream.ConfigError, because following it would lose the request's body.
//   - 408, 423, 425, 429, 503 and 507 are a stream.Retry, with the delay from Retry-After if there is one.
//   - A status for which rejectsEveryRequest is true is also a stream.Retry, with a delay of at least 5 s.
//   - Any other 4xx is a stream.Poison, which blames the record.
//   - Everything else is a plain error, since either the endpoint or the record may be at fault.
func classifyStatus(resp *http.Response, bodyPrefix []byte, now time.Time) error {
	err := errors.New(resp.Status)
	hint, endpointRejected := endpointRejectionHints[resp.StatusCode]
	if endpointRejected {
		err = fmt.Errorf("%w (%s)", err, hint)
	}
	if text := strings.Join(strings.Fields(strings.ToValidUTF8(string(bodyPrefix), "?")), " "); text != "" {
		err = fmt.Errorf("%w: %s", err, text)
	}
	delay := parseRetryAfter(resp, now)
	switch status := resp.StatusCode; {
	case status >= 200 && status < 300:
		return nil
	case status >= 300 && status < 400:
		return &stream.ConfigError{Err: fmt.Errorf("%s: a redirect is not followed: name the address that it leads to", resp.Status)}
	case slices.Contains(transientStatuses, status):
		return stream.Retry(delay, err)
	case endpointRejected:
		return stream.Retry(max(delay, minEndpointRejectionDelay), err)
	case status >= 400 && status < 500:
		return stream.Poison(err)
	}
	return err
}

// rejectsEveryRequest reports whether a status code means that the endpoint rejects the URL or the client, as 401 and 404 do,
// rather than a particular record. Some endpoints nevertheless use such a code to reject a single record.
func rejectsEveryRequest(status int) bool { return endpointRejectionHints[status] != "" }

// parseRetryAfter returns the delay from a response's header retry-after-ms or Retry-After, or 0 if there is none. Retry-After
// holds seconds, which may have a fraction, or a date (RFC 9110, section 10.2.3). A date is by the endpoint's clock, so it
// is compared with the response's Date header if there is one, and with now otherwise.
func parseRetryAfter(resp *http.Response, now time.Time) time.Duration {
	if delay, ok := parseDelay(resp.Header.Get("Retry-After-Ms"), time.Millisecond); ok {
		return delay
	}
	text := resp.Header.Get("Retry-After")
	if delay, ok := parseDelay(text, time.Second); ok {
		return delay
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

// parseDelay parses a decimal number of the given unit, which must fit into 32 bits.
func parseDelay(text string, unit time.Duration) (time.Duration, bool) {
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || strings.Trim(text, "0123456789.") != "" || !(n >= 0 && n <= math.MaxUint32) {
		return 0, false
	}
	return time.Duration(math.Round(n * float64(unit))), true
}

// setHeaders copies the headers of a record to a request, each as Weir-Header-NAME. Values are percent-encoded like a
// URL path, because HTTP headers cannot carry arbitrary bytes. Names that HTTP does not allow are skipped.
func setHeaders(dst http.Header, recordHeaders map[string]string) {
	for name, value := range recordHeaders {
		if name == "" || strings.ContainsFunc(name, func(c rune) bool {
			return (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && !strings.ContainsRune("-_.", c)
		}) {
			continue
		}
		dst.Set("Weir-Header-"+name, percentEncode(value))
	}
}

// percentEncode replaces spaces, percent signs and all bytes that are not printable ASCII with %XX.
func percentEncode(s string) string {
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
