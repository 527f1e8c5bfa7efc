package endpoint

import (
	"net/url"
	"testing"

	"weir/stream"
)

func TestHostHeader(t *testing.T) {
	for value, want := range map[string]string{"app.example": "app.example", "[::1]:8": "[::1]:8", "": "127.0.0.1:1", "a b": "", "http://app.example/": ""} {
		c, err := New(Config{URL: "http://127.0.0.1:1/", Header: map[string]string{"host": value}})
		got := ""
		if err == nil {
			u, _ := url.Parse(c.cfg.URL)
			got = c.newHTTPRequest(t.Context(), &Request{Record: new(stream.Record), url: u}, new(requestProgress)).Host
		}
		if got != want {
			t.Errorf("Host: %s is sent as %q (%v), want %q", value, got, err, want)
		}
	}
}
