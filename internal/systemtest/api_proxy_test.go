package systemtest

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"weir/node/api"
)

// startPrefixProxy starts a reverse proxy that serves a node under the path /weir/. It returns that URL, including the
// trailing slash.
func startPrefixProxy(t *testing.T, node string) string {
	target, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httptest.NewServer(http.StripPrefix("/weir", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.Out.Header.Set("X-Real-Ip", "127.0.0.1")
	}}))
	t.Cleanup(func() { proxy.CloseClientConnections(); proxy.Close() })
	return proxy.URL + "/weir/"
}

// checkThroughProxy checks that Location headers and the CLI's client work behind a proxy with a path prefix.
func (c *contractClient) checkThroughProxy() {
	base := startPrefixProxy(c.t, c.url)
	req, _ := http.NewRequestWithContext(c.t.Context(), http.MethodPost, base+"v1/pipelines/p/jobs?id=proxied", strings.NewReader("{}"))
	req.Header.Set("Authorization", "Bearer "+c.token)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		c.t.Fatal(err)
	}
	resp.Body.Close()
	if location, err := resp.Location(); err != nil || location.String() != base+"v1/jobs/proxied?pipeline=p" {
		c.t.Errorf("the job is shown at %v (%v), below %s", location, err, base)
	}
	if resp.Header.Get("X-Accel-Buffering") != "no" {
		c.t.Error("nginx would buffer the answers")
	}
	if _, err := api.Get(c.t.Context(), base); err != nil {
		c.t.Error(err)
	}
}
