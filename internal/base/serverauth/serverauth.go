// Package serverauth provides TLS and bearer-token authentication for the HTTP servers that a node exposes to the
// network.
package serverauth

import (
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"net"
	"net/http"
	"strings"
)

// BearerChallenge is the value of the WWW-Authenticate header in a response with status 401.
const BearerChallenge = `Bearer realm="weir"`

// IsLoopback reports whether host is reachable only from this machine.
func IsLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// BearerToken returns the bearer token of a request, or "". It ignores other authorization schemes, because a proxy in
// front of the node may have a login of its own, and pass that Authorization header on.
func BearerToken(r *http.Request) string {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return token
}

// HasToken reports whether a request carries the given bearer token. The comparison takes constant time, so it does not
// reveal how much of a wrong token is correct.
func HasToken(r *http.Request, token string) bool {
	// Compare hashes, because ConstantTimeCompare returns early if the lengths differ.
	got, want := sha256.Sum256([]byte(BearerToken(r))), sha256.Sum256([]byte(token))
	return subtle.ConstantTimeCompare(got[:], want[:]) == 1
}

// Certificate is a server's TLS certificate. The zero value means that the server does not use TLS.
type Certificate struct{ tls.Certificate }

// LoadCertificate reads a certificate and its key from PEM files. If both paths are empty, it returns the zero value.
func LoadCertificate(certFile, keyFile string) (Certificate, error) {
	if certFile == "" && keyFile == "" {
		return Certificate{}, nil
	}
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	return Certificate{pair}, err
}

// WrapListener adds TLS to a listener, unless c is the zero value. HTTP/2 is not offered. Each connection therefore
// carries one request at a time, and a limit on connections also limits concurrent requests.
func (c Certificate) WrapListener(l net.Listener) net.Listener {
	if c.PrivateKey == nil {
		return l
	}
	return tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{c.Certificate}})
}
