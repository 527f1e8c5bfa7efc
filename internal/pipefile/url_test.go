package pipefile_test

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/specfile"
)

// A variable's value is taken literally inside an address, whatever characters it contains.
func TestVariablesInURLsAreEscaped(t *testing.T) {
	for _, tc := range []struct{ url, value, want string }{
		{"postgres://u:${X}@h/d", "top@h2/s:?#% é", "postgres://u:top%40h2%2Fs%3A%3F%23%25%20%C3%A9@h/d"},
		{"postgres://${X}:p@h/d", "a@b", "postgres://a%40b:p@h/d"},
		{"redis://${X}@h", "u:p@:w", "redis://u:p%40%3Aw@h"},
		{"redis://u:p@${X}", "h:6379/1", "redis://u:p@h:6379/1"},
		{"${X}", "postgres://u:top@cret@h/d", "postgres://u:top%40cret@h/d"},
		{"${X}", "postgres://u:top@1.1.1.1/cret@h/d", ""},
		{"postgres:///d?host=${X}", "/run/pg", "postgres:///d?host=%2Frun%2Fpg"},
		{"postgres://u:${X}@%2Frun%2Fpg/d", "p", "postgres://u:p@%2Frun%2Fpg/d"},
		{"postgres://${X}/d", "a:1,[::1]:2,b", "postgres://a:1,[::1]:2,b/d"},
		{"postgres://${X}/d", "u:se/cret@h", ""},
		{"host=h password=${X}", `a 'cret\`, `host=h password='a \'cret\\'`},
		{"${X}", "host=h password=secret", "host=h password=secret"},
		{"host=${X} password=secret", "h", ""},
		{"redis+unix://:${X}@/run/r.sock", "p", "redis+unix://:p@/run/r.sock"},
		{"http://${X}/in", "h:80", "http://h:80/in"},
		{"http://h/a/${X}", "b c/d?e", "http://h/a/b%20c/d%3Fe"},
		{"http://h/?a=${X}&c=d", "b&c=e f", "http://h/?a=b%26c%3De%20f&c=d"},
	} {
		sink := "{http: '" + tc.url + "'}"
		if !strings.HasPrefix(tc.url, "http") {
			sink = "{postgres: {url: '" + tc.url + "', table: t}}"
		}
		if strings.HasPrefix(tc.url, "redis") {
			sink = "{redis: {url: '" + tc.url + "', stream: s}}"
		}
		f, err := specfile.Parse("/p.yaml", fmt.Appendf(nil, "pipeline: p\ngraph: in -> out\nroles: {in: {tap: stdin}, out: {sink: %s}}\n", sink), map[string]string{"X": tc.value})
		if err != nil {
			if tc.want != "" || strings.Contains(err.Error(), "cret") {
				t.Errorf("%s: %v", tc.url, err)
			}
			continue
		}
		var got string
		switch s := f.Roles["out"].Sink; {
		case s.Postgres != nil:
			got = string(s.Postgres.URL)
		case s.Redis != nil:
			got = string(s.Redis.URL)
		default:
			got = string(s.HTTP.URL)
		}
		if shown := connector.URL(got).String(); strings.Contains(shown, "cret") {
			t.Errorf("%s is shown as %s", tc.url, shown)
		}
		if got != tc.want {
			t.Errorf("%s with %q is %s, want %s", tc.url, tc.value, got, tc.want)
		}
	}
}
