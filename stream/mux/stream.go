package mux

import (
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"weir/internal/base/wait"
)

// peerStream adapts a QUIC stream to net.Conn, and translates quic-go's errors into this package's. The deadline methods
// are those of the embedded quic.Stream.
//
// A peerStream also keeps three counters of its connection up to date:
//
//   - activeStreams counts all open streams, so that the connection can tell when it is unused.
//   - initiatedStreams counts the open streams that this node has opened. Their number is limited.
//   - openCalls counts RPC calls in progress, on a connection that limits their number too.
type peerStream struct {
	*quic.Stream
	conn          *peerConn
	openedLocally bool
	slack         func() time.Duration // set by Mux.Open; nil on other streams
	table         *connTable           // likewise

	activeWrites atomic.Int32 // number of Write calls in progress
	closed       atomic.Bool
	countsAsCall atomic.Bool // the stream is an RPC call that still counts toward conn.openCalls
}

func newPeerStream(c *peerConn, q *quic.Stream, openedLocally bool) *peerStream {
	c.activeStreams.Add(1)
	return &peerStream{Stream: q, conn: c, openedLocally: openedLocally}
}

// Read implements io.Reader. It may return data and io.EOF together.
func (s *peerStream) Read(p []byte) (int, error) {
	n, err := s.Stream.Read(p)
	if err != nil {
		err = translateStreamError(err)
	}
	// Only EOF shows that the peer has finished with a call. Close therefore does not decrement openCalls.
	if err == io.EOF && s.countsAsCall.Swap(false) {
		s.conn.openCalls.Add(-1)
	}
	return n, err
}

func (s *peerStream) Write(p []byte) (int, error) {
	s.activeWrites.Add(1)
	defer s.activeWrites.Add(-1)
	if s.closed.Load() {
		return 0, net.ErrClosed
	}
	n, err := s.Stream.Write(p)
	if err != nil {
		err = translateStreamError(err)
	}
	return n, err
}

// Close closes the sending side after delivering the written data, and cancels the receiving side. If a Write is
// still blocked, Close resets the stream instead, because the peer would otherwise mistake the partial data for a
// complete message.
func (s *peerStream) Close() error {
	if !s.markClosed() {
		return nil
	}
	s.CancelRead(streamClosed) // streamClosed, like streamReset below, is a QUIC error code for the peer
	if s.activeWrites.Load() > 0 {
		s.CancelWrite(streamReset)
		return nil
	}
	return translateStreamError(s.Stream.Close())
}

// Reset aborts both directions. Data that was already written may not arrive.
func (s *peerStream) Reset() { s.resetWith(streamReset) }

func (s *peerStream) resetWith(code quic.StreamErrorCode) {
	if s.markClosed() {
		s.CancelRead(code)
		s.CancelWrite(code)
	}
}

// markClosed marks the stream as closed, and removes it from its connection's counts of open streams. Only the first
// call returns true.
func (s *peerStream) markClosed() bool {
	if s.closed.Swap(true) {
		return false
	}
	if s.conn.activeStreams.Add(-1) == 0 {
		wait.Notify(s.conn.lastStreamClosed)
	}
	if s.openedLocally {
		s.conn.initiatedStreams.Add(-1)
	}
	return true
}

// RoundTrip returns the minimum round-trip time that the connection has measured.
func (s *peerStream) RoundTrip() time.Duration { return s.conn.quicConn.ConnectionStats().MinRTT }

// Slack returns the extra time to wait for a response on a stream from Mux.Open, because the peer is distant or either
// node is overloaded.
func (s *peerStream) Slack() time.Duration {
	if s.slack == nil {
		return 0
	}
	return s.slack()
}

func (s *peerStream) LocalAddr() net.Addr  { return s.conn.quicConn.LocalAddr() }
func (s *peerStream) RemoteAddr() net.Addr { return s.conn.quicConn.RemoteAddr() }

// localStream is one end of the in-memory pipe that replaces a QUIC stream when a node opens a stream to itself.
type localStream struct {
	net.Conn
	handoff chan any
}

// Handoff returns a channel that both ends share, on which they can pass values that are too large to copy.
func (l localStream) Handoff() chan any { return l.handoff }

// Reset is the same as Close, because a pipe buffers no data that could be delivered later.
func (l localStream) Reset() { _ = l.Close() }
