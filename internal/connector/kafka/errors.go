package kafka

// This file sorts the errors of brokers into permanent and transient ones, and turns them into messages on which a
// user can act. It does no I/O.

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"

	"github.com/twmb/franz-go/pkg/kerr"
)

var (
	errIncompleteResponse = errors.New("the broker's response is incomplete")
	// errClosedAfterHandshake means that a broker completed Kafka's protocol handshake, the ApiVersions request, and then
	// closed the connection. Some brokers reject a login in this way.
	errClosedAfterHandshake = errors.New("the broker closed the connection after the handshake")
)

// classifyError returns a *stream.ConfigError if a retry cannot help. Otherwise it returns a transientError, whose text
// is suitable for status output. An error that has already been classified is returned unchanged. The wording of both
// depends on the connection settings, which f holds.
func (f *clientFactory) classifyError(err error) error {
	switch {
	case isConfigError(err), errors.As(err, new(transientError)):
		return err
	case isPermanent(err):
		return f.configError(f.explainError(err))
	}
	return transientError{fmt.Errorf("%s: %w", f.errorPrefix, f.explainError(err))}
}

// transientError wraps an error that classifyError has found worth a retry.
type transientError struct{ error }

// isPermanent reports whether an error is caused by the user's settings or permissions.
func isPermanent(err error) bool {
	code, _ := errors.AsType[*kerr.Error](err)
	// With these codes, the broker rejects the credentials, the permissions, a name, or a feature that the client needs.
	switch code {
	case kerr.SaslAuthenticationFailed, kerr.UnsupportedSaslMechanism, kerr.IllegalSaslState, kerr.TopicAuthorizationFailed,
		kerr.GroupAuthorizationFailed, kerr.ClusterAuthorizationFailed, kerr.InvalidTopicException, kerr.InvalidGroupID,
		kerr.UnsupportedVersion, kerr.UnsupportedForMessageFormat, kerr.InvalidRequiredAcks:
		return true
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err) // this client does not trust the broker's certificate
	_, plaintext := errors.AsType[tls.RecordHeaderError](err)             // the broker's port does not use TLS
	return untrusted || plaintext || isTLSRejection(err)
}

// isTLSRejection reports whether the broker has rejected the TLS handshake with an alert, which crypto/tls reports as a
// "remote error". Two alerts do not count, because they say nothing about the client's settings.
func isTLSRejection(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error" && op.Err.Error() != "tls: internal error" && op.Err.Error() != "tls: user canceled"
}

func isConnectionClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// explainError translates an error into a message for the user. It omits the broker's own text about a failed login,
// because that text may repeat the credentials.
func (f *clientFactory) explainError(err error) error {
	code, _ := errors.AsType[*kerr.Error](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, plaintext := errors.AsType[tls.RecordHeaderError](err)
	op, _ := errors.AsType[*net.OpError](err)
	dnsErr, _ := errors.AsType[*net.DNSError](err)
	switch {
	case dnsErr != nil:
		return fmt.Errorf("the host %s is not found: check brokers, and the advertised.listeners of the cluster", dnsErr.Name)
	case op != nil && op.Op == "dial" && op.Addr != nil:
		return fmt.Errorf("no broker can be reached at %s: check that it is running, and that the address is right", op.Addr)
	case code == kerr.SaslAuthenticationFailed, errors.Is(err, errClosedAfterHandshake) && f.usesSASL:
		return errors.New("the broker rejects the login: check user, password and mechanism of sasl")
	case errors.Is(err, errClosedAfterHandshake):
		return errors.New("the broker requires authentication: set sasl")
	case code == kerr.UnsupportedSaslMechanism, code == kerr.IllegalSaslState:
		return errors.New("the broker does not offer this SASL mechanism on this port")
	case code == kerr.UnknownTopicOrPartition, code == kerr.UnknownTopicID:
		return errors.New("the topic does not exist: create it first")
	case code == kerr.TopicAuthorizationFailed:
		return errors.New("the user has no permission for the topic")
	case code == kerr.GroupAuthorizationFailed:
		return errors.New("the user has no permission for the group")
	case untrusted:
		return fmt.Errorf("%w; check the broker's name, and ca of tls", err)
	case plaintext:
		return errors.New("the broker does not speak TLS at this port")
	case isTLSRejection(err):
		return fmt.Errorf("the broker rejects the connection (%w): check cert and key of tls", err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return errors.New("the broker does not respond")
	case isConnectionClosed(err):
		return errors.New("the broker closed the connection: it is starting or stopping, or tls does not match its port")
	}
	return err
}
