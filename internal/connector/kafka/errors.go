package kafka

// What the errors of brokers mean. Pure.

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
	errUnanswered = errors.New("the broker's answer lacks what was asked for")
	errHungUp     = errors.New("the broker hangs up after its greeting")
)

// judge returns a *stream.ConfigError if no retry helps, and else the reason for status.
func (d *dialer) judge(err error) error {
	switch {
	case isRefusal(err), errors.As(err, new(awayError)):
		return err
	case lasts(err):
		return d.refused(d.explain(err))
	}
	return awayError{fmt.Errorf("%s: %w", d.name, d.explain(err))}
}

// awayError is an error that judge has found worth a retry.
type awayError struct{ error }

// lasts reports whether an error is about the settings or the rights of the user.
func lasts(err error) bool {
	code, _ := errors.AsType[*kerr.Error](err)
	switch code {
	case kerr.SaslAuthenticationFailed, kerr.UnsupportedSaslMechanism, kerr.IllegalSaslState, kerr.TopicAuthorizationFailed,
		kerr.GroupAuthorizationFailed, kerr.ClusterAuthorizationFailed, kerr.InvalidTopicException, kerr.InvalidGroupID,
		kerr.UnsupportedVersion, kerr.UnsupportedForMessageFormat, kerr.InvalidRequiredAcks:
		return true
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, plaintext := errors.AsType[tls.RecordHeaderError](err)
	return untrusted || plaintext || alerted(err)
}

// alerted reports whether the broker has refused the handshake of TLS.
func alerted(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error" && op.Err.Error() != "tls: internal error" && op.Err.Error() != "tls: user canceled"
}

func hungUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// explain says what an error means to the user. It leaves out what a broker says about a login, which may repeat it.
func (d *dialer) explain(err error) error {
	code, _ := errors.AsType[*kerr.Error](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, plaintext := errors.AsType[tls.RecordHeaderError](err)
	op, _ := errors.AsType[*net.OpError](err)
	name, _ := errors.AsType[*net.DNSError](err)
	switch {
	case name != nil:
		return fmt.Errorf("the host %s is not found: check brokers, and the advertised.listeners of the cluster", name.Name)
	case op != nil && op.Op == "dial" && op.Addr != nil:
		return fmt.Errorf("no broker can be reached at %s: check that it runs, and that the address is right", op.Addr)
	case code == kerr.SaslAuthenticationFailed, errors.Is(err, errHungUp) && d.login:
		return errors.New("the broker refuses the login: check user, password and mechanism of sasl")
	case errors.Is(err, errHungUp):
		return errors.New("the broker hangs up on a client that does not log in: set sasl")
	case code == kerr.UnsupportedSaslMechanism, code == kerr.IllegalSaslState:
		return errors.New("the broker does not offer this mechanism of sasl at this port")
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
	case alerted(err):
		return fmt.Errorf("the broker refuses the connection (%w): check cert and key of tls", err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return errors.New("the broker does not answer")
	case hungUp(err):
		return errors.New("the broker hangs up: it is starting or stopping, or tls does not fit its port")
	}
	return err
}
