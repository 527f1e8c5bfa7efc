package mux

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/quic-go/quic-go"
)

// Errors from establishing a connection. Their messages are shown to operators.
var (
	ErrOtherCluster = errors.New("the peer belongs to another cluster (other secret): give both the same secret")
	ErrOldSecret    = errors.New("weir cluster rotate has changed the cluster's secret, and this node has the old one: " +
		"start it again with the new secret in its --secret-file or WEIR_SECRET, and keep its data dir if it has one")
	// ErrOtherLog means that the peer has a different Raft log.
	ErrOtherLog = errors.New("the peer has the same secret but another log, since its cluster was initialised apart: " +
		"keep one of the two, and start the nodes of the other anew, with --join and without their data dirs")
	ErrVersion = errors.New("the two nodes run releases that cannot work together")
	ErrNotWeir = errors.New("what answers there is no weir node: is the address right?")
	// ErrNotPeer means that the address belongs to a different node than the requested one.
	ErrNotPeer = errors.New("the node at this address has another id")
	ErrSameID  = errors.New("two running nodes have one id: was a data dir copied?")
	// ErrOldBoot means that this node's boot number is outdated: the peer is connected to a newer incarnation of it.
	ErrOldBoot  = errors.New("a later start of this node is already connected")
	ErrNoAnswer = errors.New("no answer: is the node running, and its UDP port open?")
	// ErrNarrow means that the MTU of the network path is too small. The sizes include the UDP and IP headers.
	ErrNarrow = fmt.Errorf("the path there does not carry packets of %d bytes (of IPv6: %d), the least that QUIC needs: "+
		"raise its MTU", quicPacketBytes+28, quicPacketBytes+48)
	// ErrCrowded means that the peer has reached its limit of concurrent handshakes.
	ErrCrowded      = errors.New("that node has too many other handshakes under way: it may be flooded by strangers")
	ErrClock        = errors.New("a node's clock is outside the certificates' validity, 1999 to 2099: check its date (NTP)")
	ErrProtocol     = errors.New("the peer did not keep to the protocol")
	ErrTooManyLinks = errors.New("too many links to one node: give its roles to several")
)

// Errors from using a stream.
var (
	ErrClosed    = errors.New("the mux is closed")
	ErrLost      = errors.New("the connection to the peer is gone: open another stream")
	ErrReset     = errors.New("the peer reset the stream")
	ErrNoHandler = errors.New("the peer does not serve this kind of stream")
)

// ErrDead means that the peer has failed, shut down or restarted. It is returned by Mux.Beat, the method that exchanges
// heartbeats with a peer.
var ErrDead = errors.New("the peer is dead")

// Errors that are handled within this package.
var (
	errDialedSelf    = errors.New("the address is our own")
	errConnFull      = errors.New("the connection carries as many streams as it may")
	errDialAbandoned = errors.New("the dial was abandoned by who asked for it")
)

// QUIC application error codes for closing a connection. They are part of the wire protocol, so a number must never
// be reused.
const (
	codeShutdown   quic.ApplicationErrorCode = 0 // the node is shutting down
	codeRetired    quic.ApplicationErrorCode = 1 // the connection was replaced, or is no longer needed
	codeSuperseded quic.ApplicationErrorCode = 2 // a newer incarnation of the peer has connected
	codePeerDead   quic.ApplicationErrorCode = 3 // the peer missed its heartbeats
	codeRejected   quic.ApplicationErrorCode = 4 // rejected for a reason that has no code of its own
)

// rejectionErrors maps the close codes that reject a HELLO, the first message of a connection, to their sentinel
// errors. The close message carries the details.
var rejectionErrors = map[quic.ApplicationErrorCode]error{
	16: ErrOtherCluster,
	17: ErrOtherLog,
	18: ErrVersion,
	19: ErrNotPeer,
	20: ErrSameID,
	21: ErrOldBoot,
	22: ErrProtocol,
}

// QUIC error codes for canceling a stream.
const (
	streamClosed    quic.StreamErrorCode = 0 // closed by its user
	streamReset     quic.StreamErrorCode = 1 // reset by its user
	streamNoHandler quic.StreamErrorCode = 2 // the receiver has no handler for this kind of stream
)

// TLS alerts in the form of QUIC transport error codes (RFC 9001 section 4.8, RFC 8446 section 6.2).
const (
	alertBadCertificate quic.TransportErrorCode = 0x100 + 42
	alertExpired        quic.TransportErrorCode = 0x100 + 45
	alertUnknownCert    quic.TransportErrorCode = 0x100 + 46
	alertUnknownCA      quic.TransportErrorCode = 0x100 + 48
	alertNoCertificate  quic.TransportErrorCode = 0x100 + 116
	alertNoALPN         quic.TransportErrorCode = 0x100 + 120
)

// maxReasonBytes limits how much text from a peer is quoted in our errors. It is enough for a sentence or two.
const maxReasonBytes = 256

// rejectionCode returns the close code that reports err to the peer.
func rejectionCode(err error) quic.ApplicationErrorCode {
	for code, e := range rejectionErrors {
		if errors.Is(err, e) {
			return code
		}
	}
	return codeRejected
}

// translateDialError converts a TLS, QUIC or socket error from connection setup into one of this package's errors,
// which explain the likely cause to the operator. It returns unrecognized errors unchanged.
func translateDialError(err error) error {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return fmt.Errorf("%w (ours says %s)", ErrClock, time.Now().UTC().Format(time.RFC3339))
	}
	// Each cluster has its own certificate authority, whose name contains the cluster's ID. Any other issuer is not weir.
	if unknown, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		if cluster := clusterIDFromIssuer(unknown.Cert); cluster != "" {
			return fmt.Errorf("%w: cluster %s there", ErrOtherCluster, cluster)
		}
		return ErrNotWeir
	}
	if _, ok := errors.AsType[x509.HostnameError](err); ok {
		return ErrNotWeir
	}
	if e, ok := errors.AsType[*quic.TransportError](err); ok && e.Remote {
		switch e.ErrorCode {
		case alertBadCertificate, alertUnknownCert, alertUnknownCA, alertNoCertificate:
			return ErrOtherCluster
		case alertExpired:
			return fmt.Errorf("%w (the peer says so)", ErrClock)
		case alertNoALPN:
			return fmt.Errorf("%w: upgrade the older one", ErrVersion)
		case quic.ConnectionRefused:
			return ErrCrowded
		}
	}
	if e, ok := errors.AsType[*quic.ApplicationError](err); ok && e.Remote {
		if sentinel := rejectionErrors[e.ErrorCode]; sentinel != nil {
			detail := strings.TrimPrefix(strings.TrimPrefix(e.ErrorMessage, sentinel.Error()), ": ")
			return fmt.Errorf("%w (the peer says: %.*q)", sentinel, maxReasonBytes, detail)
		}
		return fmt.Errorf("the peer closed the connection: %.*q", maxReasonBytes, e.ErrorMessage)
	}
	if errors.Is(err, syscall.EMSGSIZE) {
		return ErrNarrow
	}
	if isPeerTimeout(err) {
		return ErrNoAnswer
	}
	return err
}

// isPeerTimeout reports whether err means that the peer did not respond in time.
func isPeerTimeout(err error) bool {
	var handshake *quic.HandshakeTimeoutError
	var idle *quic.IdleTimeoutError
	return errors.As(err, &handshake) || errors.As(err, &idle) ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// translateStreamError converts a quic-go stream error into one of this package's errors, or into net.ErrClosed. It
// returns io.EOF and deadline errors unchanged.
func translateStreamError(err error) error {
	if err == nil || err == io.EOF || errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	if e, ok := errors.AsType[*quic.StreamError](err); ok {
		switch {
		case !e.Remote:
			return net.ErrClosed
		case e.ErrorCode == streamNoHandler:
			return ErrNoHandler
		}
		return ErrReset
	}
	if errors.Is(err, quic.ErrStreamClosed) {
		return net.ErrClosed
	}
	return fmt.Errorf("%w: %w", ErrLost, err)
}

// isPeerShutdown reports whether err means that the peer closed the connection because it is shutting down.
func isPeerShutdown(err error) bool {
	e, ok := errors.AsType[*quic.ApplicationError](err)
	return ok && e.Remote && e.ErrorCode == codeShutdown
}
