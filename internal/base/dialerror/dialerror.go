// Package dialerror turns network errors into plain messages that explain why a server cannot be reached.
package dialerror

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
)

// Cause describes the root cause of a network error, without the operation names and addresses that package net adds.
func Cause(err error) string {
	if dnsErr, ok := errors.AsType[*net.DNSError](err); ok {
		if dnsErr.IsNotFound {
			return "no such host"
		}
		return "its name cannot be resolved"
	}
	if netErr, ok := errors.AsType[net.Error](err); ok && netErr.Timeout() {
		return "no response in time"
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	if errors.Is(err, io.EOF) {
		return "the connection was closed without a response"
	}
	return fmt.Sprint(AdviseOnTrust(err))
}

// AdviseOnTrust adds the remedy to the error for a certificate of an unknown authority, for a client that uses the
// system's trust store. It returns any other error unchanged.
func AdviseOnTrust(err error) error {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("%w: set SSL_CERT_FILE to the authority's certificate (on macOS, add that to the keychain)", err)
	}
	return err
}

// Explain replaces the error from a failed dial, to a server or to a proxy, with a message that includes what to check.
// It returns any other error unchanged.
func Explain(err error) error {
	op, ok := errors.AsType[*net.OpError](err)
	switch {
	case ok && op.Op == "dial":
		return fmt.Errorf("the server cannot be reached (%s): check the url, and that the server is running", Cause(op.Err))
	case ok && op.Op == "proxyconnect":
		return fmt.Errorf("the proxy cannot be reached (%s): check HTTP_PROXY and HTTPS_PROXY", Cause(op.Err))
	}
	return err
}
