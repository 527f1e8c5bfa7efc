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

// TCP says where and how a node serves the API over TCP. The zero value serves nothing.
type TCP struct {
	Addr      string   // host:port
	Cert, Key string   // paths of PEM files; "" = no TLS
	Insecure  bool     // allows an Addr beyond loopback without TLS
	Names     []string // that clients may call the node by, besides its addresses, localhost and the names in Cert
}

// Check returns an error for settings that cannot work, or that would send tokens over a network in the clear.
func (c TCP) Check() error {
	usage := func(format string, args ...any) error { return BadRequest.Errorf(format, args...) }
	if c.Addr == "" {
		if c.Cert != "" || c.Key != "" || c.Insecure || len(c.Names) > 0 {
			return usage("--http-cert, --http-key, --http-name and --http-insecure need --http HOST:PORT")
		}
		return nil
	}
	host, port, err := net.SplitHostPort(c.Addr)
	if err != nil {
		return usage("--http %s: want HOST:PORT, as 127.0.0.1:8080", c.Addr)
	}
	switch n, err := strconv.ParseUint(port, 10, 16); {
	case err != nil || n == 0:
		return usage("--http %s: a port is a number from 1 to 65535", c.Addr)
	case (c.Cert == "") != (c.Key == ""):
		return usage("TLS needs both --http-cert and --http-key")
	case c.Cert == "" && !c.Insecure && !serverauth.IsLoopback(host):
		return usage("--http %s would take tokens over the network unencrypted: write 127.0.0.1:%s, "+
			"or add --http-cert and --http-key, or --http-insecure", c.Addr, port)
	}
	return nil
}

// Listen opens the port, for Serve. It reads the certificate once.
func (c TCP) Listen() (net.Listener, error) {
	pair, err := serverauth.LoadCertificate(c.Cert, c.Key)
	if err != nil {
		return nil, Errorf(http.StatusBadRequest, 78, "--http-cert %s with --http-key %s: %v", c.Cert, c.Key, err)
	}
	l, err := net.Listen("tcp", c.Addr)
	if err != nil {
		return nil, fmt.Errorf("serve the API: %w", err)
	}
	return namedListener{pair.WrapListener(l), append(slices.Clone(c.Names), c.Addr), pair.Leaf}, nil
}

// namedListener is a listener that knows the names of its node. The zero value knows only localhost.
type namedListener struct {
	net.Listener
	names []string          // with or without a port
	cert  *x509.Certificate // nil: there is none
}

// check refuses a request that a foreign web page may have caused. A page whose own name was made to point to this node sends that name
// as Host (DNS rebinding). Any other page sends its name as Origin.
func (l namedListener) check(r *http.Request) error {
	host := hostOf(r.Host)
	same := func(name string) bool { return host != "" && hostOf(name) == host }
	if !serverauth.IsLoopback(host) && !same(localAddr(r).String()) && !slices.ContainsFunc(l.names, same) &&
		(l.cert == nil || l.cert.VerifyHostname(host) != nil) {
		return Errorf(http.StatusMisdirectedRequest, exitDenied,
			"host %.100q is no name of this node: ask for its address, or start the node with --http-name", host)
	}
	if origin := r.Header.Get("Origin"); origin != "" && !l.ownPage(r, origin) && !isScript(r) {
		return Forbidden.Errorf(
			"a page of %.100q may not ask this node: open the node's own page, or give a proxy's HOST:PORT to --http-name", origin)
	}
	return nil
}

// localAddr is the address at which a request came in.
func localAddr(r *http.Request) net.Addr {
	return r.Context().Value(http.LocalAddrContextKey).(net.Addr)
}

// hostOf returns the host of HOST or HOST:PORT, in lower case.
func hostOf(addr string) string { return strings.ToLower((&url.URL{Host: addr}).Hostname()) }
