package api

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// isProxied reports whether a request came through a reverse proxy. Behind a proxy, the browser may use another host
// name, port and path prefix than the node sees, which affects redirects and the same-origin check. By default nginx adds
// no forwarding header, but it can be recognized by its use of HTTP/1.0.
func isProxied(r *http.Request) bool {
	has := func(name string) bool { return r.Header.Get(name) != "" }
	return !r.ProtoAtLeast(1, 1) || hostLacksPort(r) ||
		slices.ContainsFunc([]string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Prefix", "X-Forwarded-Proto", "X-Real-Ip"}, has)
}

// hostLacksPort reports whether the Host header omits the node's non-default port, as it does with nginx's
// "proxy_set_header Host $host".
func hostLacksPort(r *http.Request) bool {
	port := func(addr string) string { return (&url.URL{Host: addr}).Port() }
	nodeAddr := localAddr(r)
	return nodeAddr.Network() == "tcp" && port(r.Host) == "" && port(nodeAddr.String()) != "80" && port(nodeAddr.String()) != "443"
}

// relativeRoot returns the relative URL from the request's path to the node's root, such as "./../". It is correct
// under any path prefix that a proxy may add.
func relativeRoot(r *http.Request) string {
	return "./" + strings.Repeat("../", max(strings.Count(r.URL.EscapedPath(), "/")-1, 0))
}

// isSameOrigin reports whether the Origin header belongs to the node's own web page, served directly or through a
// proxy. l.names are the host names that are configured for the node. The check only relies on headers that a foreign
// page cannot set.
func (l namedListener) isSameOrigin(r *http.Request, origin string) bool {
	u, err := url.Parse(origin)
	if err != nil || u.Host == "" {
		return false
	}
	matches := func(host string) bool { return strings.EqualFold(u.Host, strings.TrimSpace(host)) }
	if site := r.Header.Get("Sec-Fetch-Site"); site != "" { // browsers only send this header over HTTPS and to localhost
		return site == "same-origin" || matches(r.Host)
	}
	forwardedHost, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Host"), ",")
	return matches(r.Host) || matches(forwardedHost) || slices.ContainsFunc(l.names, matches) || hostLacksPort(r) && hostname(u.Host) == hostname(r.Host)
}

// isPageScript reports whether a request is for one of the scripts of the node's web page. These are exempt from the
// origin check. They contain no cluster data, and the page needs them to tell the user that its API requests are being
// rejected. /page/graph/ is not exempt, because it serves drawings of the cluster's pipelines.
func isPageScript(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/page/") && !strings.HasPrefix(r.URL.Path, "/page/graph/")
}
