// Package linkio moves the bytes of a link: it reads and writes frames, compresses batches, and sizes the receive window.
// It knows nothing about records, acks or credit.
package linkio

import (
	"net"
	"time"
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
