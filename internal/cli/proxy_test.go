package cli

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"weir/node/api"
)

// belowAPath returns the URL, with a slash at its end, at which a reverse proxy serves a node below /weir/.
func belowAPath(t *testing.T, node string) string {
	to, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httptest.NewServer(http.StripPrefix("/weir", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(to)
		r.Out.Header.Set("X-Real-Ip", "127.0.0.1")
	}}))
	t.Cleanup(func() { proxy.CloseClientConnections(); proxy.Close() })
	return proxy.URL + "/weir/"
}

// askThroughAProxy follows a Location, and asks as the command line does.
func (c *contract) askThroughAProxy() {
	base := belowAPath(c.t, c.url)
	req, _ := http.NewRequestWithContext(c.t.Context(), http.MethodPost, base+"v1/pipelines/p/jobs?id=proxied", strings.NewReader("{}"))
	req.Header.Set("Authorization", "Bearer "+c.token)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		c.t.Fatal(err)
	}
	resp.Body.Close()
	if at, err := resp.Location(); err != nil || at.String() != base+"v1/jobs/proxied?pipeline=p" {
		c.t.Errorf("the job is shown at %v (%v), below %s", at, err, base)
	}
	if resp.Header.Get("X-Accel-Buffering") != "no" {
		c.t.Error("nginx would buffer the answers")
	}
	if _, err := api.Get(c.t.Context(), base); err != nil {
		c.t.Error(err)
	}
}
