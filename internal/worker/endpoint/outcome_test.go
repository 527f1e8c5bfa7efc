package endpoint

import (
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"

	"weir/stream"
)

// A status that rejects the client or the URL is retried without blaming the record, and its error includes a hint.
func TestOutcomeClassifiesStatusCodes(t *testing.T) {
	now := time.Now()
	for status := 400; status < 500; status++ {
		resp := &http.Response{StatusCode: status, Status: strconv.Itoa(status) + " No", Header: http.Header{"Retry-After": {"9"}}}
		want := 65
		if slices.Contains([]int{401, 402, 403, 404, 405, 407, 408, 410, 414, 415, 421, 423, 425, 426, 429, 431}, status) {
			want = 75
		}
		err := classifyStatus(resp, nil, now)
		if delay, _ := stream.RetryAfter(err); stream.ExitCode(err) != want || want == 75 && delay != 9*time.Second {
			t.Errorf("%d: %v (%d), after %v; want %d", status, err, stream.ExitCode(err), delay, want)
		}
	}
	if err := classifyStatus(&http.Response{StatusCode: 101}, nil, now); err == nil || stream.ExitCode(err) != 0 {
		t.Errorf("101: %v (%d), want an attempt", err, stream.ExitCode(err))
	}
	err := classifyStatus(&http.Response{StatusCode: 404, Status: "404 Not Found"}, []byte("<html>\n  why"), now)
	if delay, _ := stream.RetryAfter(err); delay != minEndpointRejectionDelay || err.Error() != "404 Not Found (check the url): <html> why" {
		t.Errorf("%v, after %v", err, delay)
	}
}

// The delay is the one that the endpoint requests, measured by the endpoint's own clock.
func TestRetryAfter(t *testing.T) {
	now := time.Date(2026, 11, 22, 8, 0, 0, 0, time.UTC)
	for _, tc := range []struct {
		text, date string
		want       time.Duration
	}{
		{"", "", 0}, {"7", "", 7 * time.Second}, {"-7", "", 0}, {"7.5", "", 7500 * time.Millisecond}, {"NaN", "", 0}, {"1e3", "", 0}, {".", "", 0}, {"soon", "", 0}, {"99999999999999999999", "", 0},
		{"86400", "", 24 * time.Hour}, {"4000000000", "", 4_000_000_000 * time.Second},
		{"Sun, 22 Nov 2026 08:01:30 GMT", "", 90 * time.Second},
		{"Sun, 22 Nov 2026 07:00:00 GMT", "", 0},
		{"Sun, 22 Nov 2026 07:00:00 GMT", "Sun, 22 Nov 2026 06:00:00 GMT", time.Hour},
		{"Sun, 22 Nov 2026 09:00:00 GMT", "Sun, 22 Nov 2026 08:59:00 GMT", time.Minute},
	} {
		if got := parseRetryAfter(&http.Response{Header: http.Header{"Retry-After": {tc.text}, "Date": {tc.date}}}, now); got != tc.want {
			t.Errorf("%q at %q: %v, want %v", tc.text, tc.date, got, tc.want)
		}
	}
}

// retry-after-ms is more precise than Retry-After, and therefore wins if it is valid.
func FuzzRetryAfterInMilliseconds(f *testing.F) {
	for _, text := range []string{"250", "0.5", "-1", "Inf", "4294967296", ""} {
		f.Add(text)
	}
	delayFor := func(text string) time.Duration {
		return parseRetryAfter(&http.Response{Header: http.Header{"Retry-After": {"1"}, "Retry-After-Ms": {text}}}, time.Time{})
	}
	if got := delayFor("250"); got != 250*time.Millisecond {
		f.Errorf("250 ms gives %v", got)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := delayFor(text); got < 0 || got > (1<<32)*time.Millisecond {
			t.Errorf("%q gives %v", text, got)
		}
	})
}
