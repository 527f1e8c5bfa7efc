package api

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime/pprof"
	"testing"

	"weir/internal/tier"
)

func TestProfilesNeedAnAdmin(t *testing.T) {
	tier.Slow(t)
	g := newAuthServer(t)
	g.tokens.Store("secret-submitter", Token{Name: "submitter", Can: RightSubmit})
	for _, route := range []string{"GET /debug/pprof/", "GET /debug/pprof/heap", "GET /debug/pprof/profile?seconds=1"} {
		if got := g.statusOf(route); got != http.StatusUnauthorized {
			t.Errorf("%s without a token: %d", route, got)
		}
		for token, want := range map[string]int{"wrong": 401, "old": 401, "reader": 403, "submitter": 403, "of-a": 403, "admin": 200} {
			if got := g.statusOf(route, "Authorization: Bearer secret-"+token); got != want {
				t.Errorf("%s with token %s: %d, want %d", route, token, got, want)
			}
		}
	}
	if _, pattern := http.DefaultServeMux.Handler(httptest.NewRequest("GET", "/debug/pprof/", nil)); pattern != "" {
		t.Errorf("http.DefaultServeMux serves %s", pattern)
	}
}

func TestProfileParameters(t *testing.T) {
	g := newAuthServer(t)
	if pprof.StartCPUProfile(io.Discard) == nil { // fails if go test is already profiling, which has the same effect
		defer pprof.StopCPUProfile()
	}
	for path, want := range map[string]int{
		"allocs": 200, "heap?gc=1": 200, "goroutine?debug=2": 200, "profile": 409,
		"cmdline": 422, "profile?seconds=0": 422, "profile?seconds=121": 422, "profile?debug=1": 422,
	} {
		if got := g.statusOf("GET /debug/pprof/"+path, "Authorization: Bearer secret-admin"); got != want {
			t.Errorf("%s: %d, want %d", path, got, want)
		}
	}
}

// If the node stops during a CPU profile, the client gets the samples so far. If its token is revoked, it gets an
// error.
func TestInterruptedCPUProfile(t *testing.T) {
	revoked := Unauthorized.Errorf("revoked")
	for cause, want := range map[error]error{context.Canceled: nil, revoked: revoked} {
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(cause)
		var profile bytes.Buffer
		if err := (&profileRequest{Name: "profile", Seconds: 120}).writeProfile(ctx, &profile); !errors.Is(err, want) {
			t.Errorf("after %v: %v", cause, err)
		}
		if _, err := gzip.NewReader(&profile); err != nil {
			t.Errorf("after %v, the profile: %v", cause, err)
		}
	}
}
