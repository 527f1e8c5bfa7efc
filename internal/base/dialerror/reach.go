// Package dialerror says in plain words why a server cannot be reached.
package dialerror

import (
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
)

// Cause returns the cause of a network error, without the names of operations and without addresses.
func Cause(err error) string {
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		if dns.IsNotFound {
			return "no such host"
		}
		return "its name cannot be looked up"
	}
	if late, ok := errors.AsType[net.Error](err); ok && late.Timeout() {
		return "no answer in time"
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	if errors.Is(err, io.EOF) {
		return "the connection was closed without an answer"
	}
	return fmt.Sprint(err)
}

// Explain replaces the error of a failed dial by a sentence with the remedy. It returns any other error as it is.
func Explain(err error) error {
	op, ok := errors.AsType[*net.OpError](err)
	switch {
	case ok && op.Op == "dial":
		return fmt.Errorf("the server cannot be reached (%s): check the url, and that the server runs", Cause(op.Err))
	case ok && op.Op == "proxyconnect":
		return fmt.Errorf("the proxy cannot be reached (%s): check HTTP_PROXY and HTTPS_PROXY", Cause(op.Err))
	}
	return err
}
