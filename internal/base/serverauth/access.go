// Package serverauth has what the servers of a node share to face a network: TLS and bearer tokens.
package serverauth

import (
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"net"
	"net/http"
	"strings"
)

// BearerChallenge is the header WWW-Authenticate of an answer with status 401.
const BearerChallenge = `Bearer realm="weir"`

// IsLoopback reports whether only this machine can reach a host.
func IsLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// BearerToken returns the token of a request, or "". It ignores other schemes, since a proxy may pass its own password on.
func BearerToken(r *http.Request) string {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return token
}

// HasToken reports whether a request has a token. Its duration does not tell how much of a wrong one is right.
func HasToken(r *http.Request, token string) bool {
	got, want := sha256.Sum256([]byte(BearerToken(r))), sha256.Sum256([]byte(token))
	return subtle.ConstantTimeCompare(got[:], want[:]) == 1
}

// Certificate is that of a server. The zero value stands for a server without TLS.
type Certificate struct{ tls.Certificate }

// LoadCertificate reads a certificate and its key from PEM files. Without both paths it returns the zero value.
func LoadCertificate(cert, key string) (Certificate, error) {
	if cert == "" && key == "" {
		return Certificate{}, nil
	}
	pair, err := tls.LoadX509KeyPair(cert, key)
	return Certificate{pair}, err
}

// WrapListener adds TLS to a listener. It offers no HTTP/2, so a limit on connections also limits requests.
func (c Certificate) WrapListener(l net.Listener) net.Listener {
	if c.PrivateKey == nil {
		return l
	}
	return tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{c.Certificate}})
}
