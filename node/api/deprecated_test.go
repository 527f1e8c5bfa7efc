package api

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
)

// rawRequest sends a request with an admin token, and returns the status code and the body without interpreting them.
func rawRequest(t *testing.T, addr, route string, body io.Reader) (int, string) {
	t.Helper()
	base, tr, err := parseAddr(addr)
	if err != nil {
		t.Fatal(err)
	}
	tr.DisableKeepAlives = true
	method, path, _ := strings.Cut(route, " ")
	req, _ := http.NewRequestWithContext(t.Context(), method, base+path, body)
	req.Header.Set("Authorization", "Bearer admin")
	resp, err := tr.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	respBody, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(respBody)
}

func TestDeprecatedCallValidatesBody(t *testing.T) {
	addr := serveOnSocket(t, func(table *Table) {
		table.AddCalls(Calls{"echo": Typed(func(_ context.Context, e echo) (echo, error) {
			if e.Text == "no" {
				return e, Errorf(http.StatusConflict, 75, "not now")
			}
			return e, nil
		})}, nil)
	})
	for _, c := range []struct {
		body, has string
		status    int
	}{
		{`{"text":"a"}`, `{"text":"a"}`, 200},
		{`{"text":"no"}`, `"exit":75,"error":"not now"`, 409},
		{`{"txt":"a"}`, "unknown field", 400},
		{`{} {}`, "has extra data after", 400},
		{strings.Repeat(" ", maxBodyBytes) + "{}", "too large", 413},
	} {
		if status, got := rawRequest(t, addr, "POST /v1/echo", strings.NewReader(c.body)); status != c.status || !strings.Contains(got, c.has) {
			t.Errorf("%.20q: %d %s, want %d with %s", c.body, status, got, c.status, c.has)
		}
	}
	var out echo
	if err := Do(t.Context(), addr, "echo", echo{"a"}, &out); err != nil || out.Text != "a" {
		t.Errorf("Do by name: %+v, %v", out, err)
	}
	if e, ok := errors.AsType[*Error](Do(t.Context(), addr, "echo", echo{"no"}, &out)); !ok || *e != (Error{409, 75, "not now"}) {
		t.Errorf("Do by name is refused with %+v", e)
	}
}

// Even an admin token does not give access to a deprecated call or flow over TCP.
func TestDeprecatedRoutesAreNotOnTCP(t *testing.T) {
	var ran atomic.Bool
	l := listenTCP(t)
	serveTable(t, l, Config{TokenOf: func(string) (Token, bool) { return Token{Can: RightAdmin}, true }}, func(table *Table) {
		table.AddCalls(Calls{"call": func(context.Context, []byte) (any, error) { ran.Store(true); return nil, nil }},
			Flows{"dead/replay": func(context.Context, url.Values, Body, func(any) error) error { ran.Store(true); return nil }})
	})
	for _, route := range []string{"POST /v1/call", replayRoute + "?name=p"} {
		if status, got := rawRequest(t, l.Addr().String(), route, nil); status != http.StatusNotFound || ran.Load() {
			t.Errorf("%s: %d %s", route, status, got)
		}
	}
}

// The deprecated flow and the current operation share a route. Each client must get the format that it can decode.
func TestReplayRouteServesOldAndNewClients(t *testing.T) {
	addr := serveOnSocket(t, func(table *Table) {
		AddStream(table, RightAdmin, replayRoute, "Replay", func(_ context.Context, _ *struct {
			Place
			ID string `query:"id"`
		}, tell func(...Replayed) error) error {
			return tell(Replayed{Of: 1})
		})
		table.AddCalls(nil, Flows{"dead/replay": func(_ context.Context, q url.Values, _ Body, tell func(any) error) error {
			if q.Get("id") == "none" {
				return Errorf(http.StatusNotFound, 2, "no letter")
			}
			return tell(Replayed{Of: 2})
		}})
	})
	chunked := func() io.Reader { return io.NopCloser(http.NoBody) }
	const operation, flow = `"of":1}` + "\n", `"of":2}` + "\n" + `{"end":true,"letters":0,"again":0,"of":2}` + "\n"
	for _, c := range []struct {
		query, has string
		body       io.Reader
	}{
		{"?id=a", operation, nil}, {"", operation, nil}, {"?pipeline=p", operation, chunked()}, {"?nmae=p", "unknown query parameter", chunked()},
		{"?id=a", flow, chunked()}, {"?", flow, chunked()}, {"?name=p", flow, nil},
		{"?id=none", `{"end":true,"failure":{"exit":2,"error":"no letter"}`, chunked()},
	} {
		if _, got := rawRequest(t, addr, replayRoute+c.query, c.body); !strings.Contains(got, c.has) || c.has == operation && strings.Contains(got, "end") {
			t.Errorf("%s: %s, want %s", c.query, got, c.has)
		}
	}
	err := Stream(t.Context(), addr, replayRoute+"?id=none", chunked(), func(json.RawMessage) error { return nil })
	if e, ok := errors.AsType[*Error](err); !ok || *e != (Error{404, 2, "no letter"}) {
		t.Errorf("Stream reads the end of the flow as %v", err)
	}
}

// The deprecated route shows the same data as GET /v1/status, so it needs no token either. Its clients must not use up
// the waiter slots of the route that replaced it.
func TestDeprecatedStatusAtEndHasItsOwnLimit(t *testing.T) {
	g := newAuthServer(t)
	for range maxExitWaiters {
		if status, _ := g.openRequest(statusAtEndRoute, "localhost"); status != 200 {
			t.Fatalf("without a token: %d", status)
		}
	}
	if status := g.statusOf(statusAtEndRoute); status != 503 {
		t.Errorf("one caller too many: %d", status)
	}
	if without, with := g.statusOf("GET /v1/status/end"), g.statusOf("GET /v1/status/end", bearer+"reader"); without != 401 || with != 200 {
		t.Errorf("the successor: %d without a token, and %d with one", without, with)
	}
}
