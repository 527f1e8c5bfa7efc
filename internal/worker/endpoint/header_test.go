package endpoint

import (
	"maps"
	"net/http"
	"slices"
	"testing"
)

func TestSetHeadersEncodesValuesAndSkipsInvalidNames(t *testing.T) {
	h := make(http.Header)
	setHeaders(h, nil)
	setHeaders(h, map[string]string{"path": "/a b/100%\n\xff", "weir-reason": "x", "no name": "y", "": "z", "é": "z"})
	want := http.Header{"Weir-Header-Path": {"/a%20b/100%25%0A%FF"}, "Weir-Header-Weir-Reason": {"x"}}
	if !maps.EqualFunc(h, want, slices.Equal) {
		t.Errorf("headers %v, want %v", h, want)
	}
}
