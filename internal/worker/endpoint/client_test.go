package endpoint

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/failure/breaker"
	"weir/stream"
)

func TestStatusClasses(t *testing.T) {
	policy := StatusPolicy{Dead: []int{410}, Retry: []int{409}}
	for status, want := range map[int][2]breaker.Class{ // without and with Retry-After
		400: {breaker.Failed, breaker.Unavailable},
		401: {breaker.Failed, breaker.Unavailable},
		403: {breaker.Failed, breaker.Unavailable},
		409: {breaker.Unavailable, breaker.Unavailable},
		410: {breaker.Bad, breaker.Bad},
		429: {breaker.Unavailable, breaker.Unavailable},
		500: {breaker.Failed, breaker.Unavailable},
		502: {breaker.Unavailable, breaker.Unavailable},
		503: {breaker.Unavailable, breaker.Unavailable},
		529: {breaker.Unavailable, breaker.Unavailable},
	} {
		for i, header := range []http.Header{nil, {"Retry-After": {"1"}}} {
			class, pause := breaker.Classify(policy.Classify(&http.Response{StatusCode: status, Header: header}, nil))
			if class != want[i] || pause != time.Duration(i)*time.Second {
				t.Errorf("%d with %v: class %d and a pause of %v, want class %d", status, header, class, pause, want[i])
			}
		}
	}
}

func TestRejectedCredentialIsAnOutage(t *testing.T) {
	bearer := map[string]string{"Authorization": "Bearer t"}
	for _, tc := range []struct {
		cfg  Config
		want breaker.Class
	}{
		{Config{URL: "http://a.example/", Header: bearer}, breaker.Unavailable},
		{Config{URL: "http://a.example/", Header: map[string]string{"X-Api-Key": "k"}}, breaker.Unavailable},
		{Config{URL: "http://user:password@a.example/"}, breaker.Unavailable},
		{Config{URL: "http://a.example/?q=1&api_key=k"}, breaker.Unavailable},
		{Config{URL: "http://a.example/", SendsCredential: true}, breaker.Unavailable},
		{Config{URL: "http://a.example/?token={json:token}", Header: map[string]string{"Accept": "*/*"}}, breaker.Failed},
		{Config{URL: "http://a.example/", Header: bearer, Dead: []int{401}}, breaker.Bad},
	} {
		c, err := New(tc.cfg)
		if err != nil {
			t.Fatal(err)
		}
		err = c.statusPolicy.Classify(&http.Response{StatusCode: http.StatusUnauthorized}, nil)
		if class, _ := breaker.Classify(err); class != tc.want {
			t.Errorf("%+v: got %q of class %d, want class %d", tc.cfg, err, class, tc.want)
		}
	}
}

func TestRedirectNeverLeavesHTTPS(t *testing.T) {
	for _, tc := range []struct{ from, to, want string }{
		{"https://a.example/", "http://a.example/", "it leaves https"},
		{"http://a.example/", "https://A.example/", ""},
		{"https://a.example/", "https://a.example:443/b", ""},
		{"https://a.example/", "https://b.a.example/", "it leads to another host"},
	} {
		target, _ := url.Parse(tc.to)
		if got := redirectObstacle(httptest.NewRequest(http.MethodGet, tc.from, nil), target); got != tc.want {
			t.Errorf("from %s to %s: got %q, want %q", tc.from, tc.to, got, tc.want)
		}
	}
}

// Over HTTP/2, a request whose handler crashes is sent only once, and a retried record gets its own connection.
func TestHTTP2RetryUsesNewConnection(t *testing.T) {
	var bad atomic.Int32
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); string(body) == "bad" {
			bad.Add(1)
			panic(http.ErrAbortHandler)
		}
		fmt.Fprint(w, r.Proto, " ", r.RemoteAddr)
	}))
	s.EnableHTTP2 = true
	s.StartTLS()
	defer s.Close()
	var c *Client
	c, _ = New(Config{URL: s.URL, Timeout: time.Minute, Attempts: 3, Post: func(ctx context.Context, q *Request) ([]byte, error) {
		q.ContentType = "text/plain"
		resp, _, err := c.Do(ctx, q)
		if err != nil {
			return nil, err
		}
		body, err := io.ReadAll(resp.Body)
		return body, errors.Join(err, resp.Body.Close())
	}})
	defer c.Close()
	trusted := s.Client().Transport.(*http.Transport).TLSClientConfig
	c.pooled.TLSClientConfig, c.unpooled.TLSClientConfig = trusted.Clone(), trusted.Clone()
	send := func(body string, attempt int) (got string) {
		_ = c.Deliver(t.Context(), &stream.Record{ID: stream.ID{Sum: uint64(len(body))}, Attempt: attempt, Out: stream.Out{Body: []byte(body)}}, func(response []byte) error {
			got = string(response)
			return nil
		})
		return got
	}
	first, _, second, retried := send("a", 1), send("bad", 1), send("b", 1), send("c", 2)
	if !strings.HasPrefix(first, "HTTP/2") || second != first || retried == first || retried == "" || bad.Load() != 1 {
		t.Errorf("answers %q, %q and %q; %d requests for the bad one", first, second, retried, bad.Load())
	}
}

func TestErrorsRedactSecretsInResponse(t *testing.T) {
	c, _ := New(Config{URL: "http://127.0.0.1/hook/c4nary"})
	for n := range 300 {
		err := c.statusPolicy.Classify(&http.Response{StatusCode: 404}, []byte(strings.Repeat("x", n)+" /hook/c4nary"))
		if strings.Contains(c.name+err.Error(), "/hook") {
			t.Fatalf("%s: %v", c.name, err)
		}
	}
}
