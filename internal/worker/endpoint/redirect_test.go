package endpoint_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"weir/internal/failure/breaker"
	"weir/internal/worker/endpoint"
	"weir/stream"
)

func TestRedirects(t *testing.T) {
	var to atomic.Value // where the server redirects its root
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/":
			http.Redirect(w, r, to.Load().(string), http.StatusFound)
		case "/loop":
			http.Redirect(w, r, "/loop", http.StatusMovedPermanently)
		default:
			_, _ = io.WriteString(w, r.URL.Path+" "+r.Header.Get("X-Key"))
		}
	}))
	defer server.Close()
	otherHost := strings.Replace(server.URL, "127.0.0.1", "localhost", 1)
	for _, tc := range []struct {
		method, to string
		dead       []int
		want       string
		class      breaker.Class
	}{
		{method: "GET", to: "/page/", want: "/page/ k"},
		{method: "HEAD", to: server.URL + "/page"},
		{method: "POST", to: "/page?token=t", want: "the redirect to " + server.URL + "/page is not followed, because only GET and HEAD",
			class: breaker.Bad},
		{method: "GET", to: otherHost + "/page", want: "the redirect to " + otherHost + "/page is not followed, because it leads to another host"},
		{method: "GET", to: "http://127.0.0.1:1/page", want: "because it leads to another port"},
		{method: "GET", to: "ftp://127.0.0.1/page", want: "because it leaves http"},
		{method: "GET", to: "/loop", want: "because it comes after 10 others"},
		{method: "GET", to: "/page", dead: []int{302}, want: "302 Found", class: breaker.Bad},
	} {
		to.Store(tc.to)
		var c *endpoint.Client
		c, err := endpoint.New(endpoint.Config{
			URL: server.URL, Method: tc.method, Header: map[string]string{"X-Key": "k"}, Dead: tc.dead, Attempts: 3,
			Post: func(ctx context.Context, q *endpoint.Request) ([]byte, error) {
				resp, _, err := c.Do(ctx, q)
				if err != nil {
					return nil, err
				}
				defer resp.Body.Close()
				if err := c.ClassifyResponse(q, resp); err != nil {
					return nil, err
				}
				return io.ReadAll(resp.Body)
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		err = c.Deliver(t.Context(), &stream.Record{Attempt: 1}, func(response []byte) error { got = string(response); return nil })
		if c.Close(); err != nil {
			got = err.Error()
		}
		if class, _ := breaker.Classify(err); !strings.Contains(got, tc.want) || tc.want == "" && err != nil || class != tc.class {
			t.Errorf("%s to %s: got %q of class %d, want %q", tc.method, tc.to, got, class, tc.want)
		}
	}
}
