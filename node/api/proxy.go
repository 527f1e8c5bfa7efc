package api

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// proxied reports whether a request has come through a reverse proxy. Without any setting, nginx adds no header but speaks HTTP/1.0.
func proxied(r *http.Request) bool {
	has := func(name string) bool { return r.Header.Get(name) != "" }
	return !r.ProtoAtLeast(1, 1) || lostPort(r) ||
		slices.ContainsFunc([]string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Prefix", "X-Forwarded-Proto", "X-Real-Ip"}, has)
}

// lostPort reports whether the Host of a request lacks the node's port, as after nginx's "proxy_set_header Host $host".
func lostPort(r *http.Request) bool {
	port := func(addr string) string { return (&url.URL{Host: addr}).Port() }
	own := localAddr(r)
	return own.Network() == "tcp" && port(r.Host) == "" && port(own.String()) != "80" && port(own.String()) != "443"
}

// rootOf returns the relative reference that leads from a request to the node's root. A proxy may serve the node below any path.
func rootOf(r *http.Request) string {
	return "./" + strings.Repeat("../", max(strings.Count(r.URL.EscapedPath(), "/")-1, 0))
}

// ownPage reports whether the Origin of a request is the node's own page, served directly or through a proxy.
// A foreign page cannot set the headers that are read here.
func (l namedListener) ownPage(r *http.Request, origin string) bool {
	u, err := url.Parse(origin)
	if err != nil || u.Host == "" {
		return false
	}
	is := func(host string) bool { return strings.EqualFold(u.Host, strings.TrimSpace(host)) }
	if site := r.Header.Get("Sec-Fetch-Site"); site != "" { // browsers send it to https and to localhost
		return site == "same-origin" || is(r.Host)
	}
	forwarded, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Host"), ",")
	return is(r.Host) || is(forwarded) || slices.ContainsFunc(l.names, is) || lostPort(r) && hostOf(u.Host) == hostOf(r.Host)
}

// isScript reports whether a request is for one of the page's scripts. They hold nothing about the cluster, and only they can show a refusal.
func isScript(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/page/") && !strings.HasPrefix(r.URL.Path, "/page/graph/")
}
