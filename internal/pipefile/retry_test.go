package pipefile_test

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/specfile"
)

func TestRetryKeys(t *testing.T) {
	for role, want := range map[string]string{
		"sh: cat, backoff: 1s..10m": "{1s 10m0s}",
		"sh: cat, backoff: 1.5s":    "{1.5s 1.5s}",
		"sh: cat, backoff: 1m..1s":  "the initial delay exceeds the maximum",
		"sh: cat, backoff: 1s...5s": "write the initial and maximum delay",
		"sh: cat, backoff: 0s..1s":  "a delay must be 1ms to 24h",

		"http: {url: 'http://h/{json:id}', method: get, dead: [410, 404], retry: [409]}": "GET [404 410] [409]",
		"http: {url: 'http://h', dead: [404], retry: [404]}":                             "404 is in both dead and retry",
		"http: {url: 'http://h', dead: [200]}":                                           "300",
		"http: {url: 'http://h', method: FETCH}":                                         "PATCH",
		"http: 'http://{json:host}/'":                                                    "a record cannot choose the host",
	} {
		text := "pipeline: p\ngraph: in -> f -> out\nroles:\n  in: {tap: stdin}\n  f: {" + role + "}\n  out: {sink: stdout}\n"
		f, err := specfile.Parse("p.yaml", []byte(text), nil)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(f.Roles["f"].Backoff)
			if e := f.Roles["f"].HTTP; e != nil {
				got = fmt.Sprintf("%s %v %v", e.Method, e.Dead, e.Retry)
			}
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", role, got, want)
		}
	}
}
