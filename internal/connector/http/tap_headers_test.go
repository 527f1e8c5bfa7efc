package http

import (
	"maps"
	"net/http"
	"strings"
	"testing"
)

func TestForwardedHeaders(t *testing.T) {
	req := &http.Request{Header: http.Header{"X-Signature": {"a", "b"}, "Cookie": {"c"}, "X-Large": {strings.Repeat("x", maxForwardedHeaderBytes)}}}
	got, fits := forwardedHeaders(req, []string{"x-signature", "x-absent"})
	if want := map[string]string{"x-signature": "a, b"}; !fits || !maps.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, fits, want)
	}
	if _, fits := forwardedHeaders(req, []string{"x-large"}); fits {
		t.Error("a header above the limit fits")
	}
}
