// Package linkio moves the bytes of a link: it reads and writes frames, compresses batches, and sizes the receive window.
// It knows nothing about records, acks or credit.
package linkio

import (
	"net"
	"time"

	"weir/stream/internal/link"
)

// LANRoundTrip is the longest RTT at which the default limits keep a link saturated.
const LANRoundTrip = 2 * time.Millisecond

// NetworkConn is implemented by connections that cross a network, as opposed to links within one node.
type NetworkConn interface {
	// RoundTrip returns the minimum measured RTT. Using the minimum keeps queues and a busy machine from counting as
	// distance.
	RoundTrip() time.Duration
}

// RoundTripOf returns the RTT of conn, or 0 for a link within one node.
func RoundTripOf(conn net.Conn) time.Duration {
	if remote, ok := conn.(NetworkConn); ok {
		return remote.RoundTrip()
	}
	return 0
}

// Interrupt makes all current and future reads and writes on conn fail. It is used instead of Close, because a stream
// must not be closed while another goroutine writes to it.
func Interrupt(conn net.Conn) { _ = conn.SetDeadline(time.Unix(1, 0)) }

// DistanceFactor returns the factor by which the limits of a link with the given RTT are multiplied. Its maximum is
// reached at an RTT of 62 ms, and allows 131,072 records in flight.
func DistanceFactor(rtt time.Duration) int {
	return 1 + int(min(rtt/LANRoundTrip, link.MaxDistanceFactor-1))
}

// BufferedSinkRTT is the round-trip time that a BufferedSink advertises. It is longer than that of any real network, so
// upstream links can recognize it. It also gives them the largest send window.
const BufferedSinkRTT = time.Minute

// LocalConn is implemented by a connection whose two ends are in one node.
type LocalConn interface {
	// Handoff returns a channel with a capacity of one that both ends share.
	Handoff() chan any
}
