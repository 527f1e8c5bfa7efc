package api

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/serverauth"
)

// TCP configures the optional TCP port of a node's API. The zero value disables it.
type TCP struct {
	Addr      string // host:port
	Cert, Key string // paths of PEM files; empty for no TLS
	Insecure  bool   // allow a non-loopback Addr without TLS
	// Names lists additional host names by which clients may address the node. Its own addresses, localhost and the names in
	// Cert are always allowed.
	Names []string
}

// Check returns an error if the settings cannot work, or would let the clients' bearer tokens cross a network unencrypted.
func (c TCP) Check() error {
	usageError := func(format string, args ...any) error { return BadRequest.Errorf(format, args...) }
	if c.Addr == "" {
		if c.Cert != "" || c.Key != "" || c.Insecure || len(c.Names) > 0 {
			return usageError("--http-cert, --http-key, --http-name and --http-insecure need --http HOST:PORT")
		}
		return nil
	}
	host, port, err := net.SplitHostPort(c.Addr)
	if err != nil {
		return usageError("--http %s: expected HOST:PORT, such as 127.0.0.1:8080", c.Addr)
	}
	switch n, err := strconv.ParseUint(port, 10, 16); {
	case err != nil || n == 0:
		return usageError("--http %s: a port is a number from 1 to 65535", c.Addr)
	case (c.Cert == "") != (c.Key == ""):
		return usageError("TLS needs both --http-cert and --http-key")
	case c.Cert == "" && !c.Insecure && !serverauth.IsLoopback(host):
		return usageError("--http %s would receive tokens over the network unencrypted: write 127.0.0.1:%s, "+
			"or add --http-cert and --http-key, or --http-insecure", c.Addr, port)
	}
	return nil
}

// Listen opens the port, and returns a listener for Serve. The certificate is read once, and never reloaded.
func (c TCP) Listen() (net.Listener, error) {
	keyPair, err := serverauth.LoadCertificate(c.Cert, c.Key)
	if err != nil {
		return nil, Errorf(http.StatusBadRequest, 78, "--http-cert %s with --http-key %s: %v", c.Cert, c.Key, err) // exit code 78 is EX_CONFIG
	}
	l, err := net.Listen("tcp", c.Addr)
	if err != nil {
		return nil, fmt.Errorf("serve the API: %w", err)
	}
	return namedListener{keyPair.WrapListener(l), append(slices.Clone(c.Names), c.Addr), keyPair.Leaf}, nil
}

// namedListener is a listener together with the host names under which its node may be reached. The zero value accepts
// only loopback names and the address on which a request arrived.
type namedListener struct {
	net.Listener
	names []string          // each with or without a port
	cert  *x509.Certificate // nil without TLS
}

// checkHostAndOrigin rejects requests that a foreign web page may have made through the user's browser. There are two
// cases. An attacker may point the page's own domain at this node (DNS rebinding), and the Host header then names that
// domain instead of the node. Or the page sends a cross-origin request, and the Origin header then names its site.
func (l namedListener) checkHostAndOrigin(r *http.Request) error {
	host := hostname(r.Host)
	matchesHost := func(name string) bool { return host != "" && hostname(name) == host }
	if !serverauth.IsLoopback(host) && !matchesHost(localAddr(r).String()) && !slices.ContainsFunc(l.names, matchesHost) &&
		(l.cert == nil || l.cert.VerifyHostname(host) != nil) {
		return Errorf(http.StatusMisdirectedRequest, exitDenied,
			"host %.100q is not a name of this node: use its address, or start the node with --http-name", host)
	}
	// The scripts of the node's web page are exempt. They contain no cluster data, and without them the page could not
	// display the rejection.
	if origin := r.Header.Get("Origin"); origin != "" && !l.isSameOrigin(r, origin) && !isPageScript(r) {
		return Forbidden.Errorf(
			"a page from %.100q may not access this node: open the node's own page, or give a proxy's HOST:PORT to --http-name", origin)
	}
	return nil
}

// localAddr returns the address on which a request arrived.
func localAddr(r *http.Request) net.Addr {
	return r.Context().Value(http.LocalAddrContextKey).(net.Addr)
}

// hostname returns the host part of "HOST" or "HOST:PORT", in lower case.
func hostname(addr string) string { return strings.ToLower((&url.URL{Host: addr}).Hostname()) }
