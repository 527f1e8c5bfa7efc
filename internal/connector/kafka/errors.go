package kafka

// This file sorts the errors of brokers into permanent and transient ones, and turns them into messages on which a
// user can act. It does no I/O.

import (
	"cmp"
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

	errPortWantsTLS = errors.New("the broker requires TLS at this port: set tls")
	errPortLacksTLS = errors.New("the broker does not speak TLS at this port")
	errQuota        = errors.New("the broker delays requests, because the Kafka quota of the user or of the client ID weir is used up")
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
	return untrusted || plaintext || isTLSRejection(err) || errors.Is(err, errPortWantsTLS) || errors.Is(err, errPortLacksTLS)
}

// isTLSRejection reports whether the broker has rejected the TLS handshake with an alert, which crypto/tls reports as a
// "remote error". Two alerts do not count, because they say nothing about the client's settings.
func isTLSRejection(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error" && op.Err.Error() != "tls: internal error" && op.Err.Error() != "tls: user canceled"
}

func isDialFailure(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial" && !errors.Is(err, context.Canceled)
}

func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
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
	advertisedErr := f.observer.dialError()
	switch {
	case advertisedErr != nil && (isDialFailure(err) || isTimeout(err)):
		return advertisedErr
	case dnsErr != nil:
		return fmt.Errorf("the host %s is not found: check brokers", dnsErr.Name)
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
	case code == kerr.ClusterAuthorizationFailed: // A producer gets no ID unless it may write to some topic.
		return errors.New("the user has no permission to write: grant Write on the topic, and before Kafka 2.8 IdempotentWrite")
	case code == kerr.GroupAuthorizationFailed:
		return errors.New("the user has no permission for the group")
	case code == kerr.CoordinatorNotAvailable:
		return errors.New("the group has no coordinator, because the topic __consumer_offsets is not available: " +
			"Kafka creates it only once as many brokers run as offsets.topic.replication.factor demands")
	case untrusted:
		return fmt.Errorf("%w; check the broker's name, and ca of tls", err)
	case plaintext:
		return errPortLacksTLS
	case isTLSRejection(err):
		return fmt.Errorf("the broker rejects the connection (%w): check cert and key of tls", err)
	case isTimeout(err):
		return cmp.Or(f.observer.quotaError(), errors.New("the broker does not respond"))
	case isConnectionClosed(err):
		return errors.New("the broker closed the connection")
	}
	return err
}
