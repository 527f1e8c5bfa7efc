package mux

import (
	"context"
	"errors"
	"fmt"
	"net"

	"weir/topology"
)

// KindShip is the kind of stream that transfers the files of a pipeline. A stream's Kind selects the handler that serves
// it on the other node. Two nodes have separate QUIC connections for bulk data and for control traffic. This kind uses a
// data connection, so that it cannot delay heartbeats.
const KindShip Kind = 17

// KindReplica is the kind of stream from the owner of a state shard to one of its replicas. It uses a data
// connection.
const KindReplica Kind = 18

// KindAnswers is the kind of stream from a node to another node that stores the response cache. It uses a data
// connection.
const KindAnswers Kind = 19

// A call is an RPC on a stream of KindCall. Users cause calls with commands and API requests, so there can be any
// number of them, but a connection carries only maxStreams streams. Raft, proposals and heartbeats need streams on the
// primary control connection. Calls may therefore use only part of it, and overflow to further control connections,
// which are dialed on demand:
//
//   - Connection 0, the primary, carries up to maxCallsOnPrimary short calls.
//   - Connection 1 carries the remaining short calls, which block while it is full.
//   - Connections 2 to 4 carry long-running ("lasting") calls, which fail when all three are full.
const (
	// maxCallsOnPrimary is how many streams of the primary control connection may be calls.
	maxCallsOnPrimary = maxStreams / 2
	// longCallIndex is the index of the first control connection for long-running calls. maxControlConns is the total
	// number of control connections to one peer.
	longCallIndex, maxControlConns = 2, 5
)

// LastingMax is the maximum number of long-running calls (see OpenLasting) from a node to one peer.
const LastingMax = (maxControlConns - longCallIndex) * maxStreams

// ErrTooManyCalls is returned when LastingMax long-running calls to the peer are open, or not yet closed by the
// peer.
var ErrTooManyCalls = errors.New("too many long-running requests to one node: stop some of them")

// OpenLasting opens a KindCall stream for a long-running call, such as a watch that stays open for as long as a
// user follows it. Otherwise it behaves like Open. A long-running call never makes another stream wait.
func (m *Mux) OpenLasting(ctx context.Context, id topology.NodeID, addr string) (net.Conn, error) {
	if id == m.cfg.ID {
		return m.openLocal(ctx, KindCall) // an in-memory pipe to this node's own handler
	}
	s, err := m.openOnFreeConn(ctx, dialTarget{id: id, addr: addr, class: classControl, index: longCallIndex}, KindCall)
	if err != nil {
		return nil, fmt.Errorf("open stream %d to %s: %w", KindCall, describeNode(id, addr), err)
	}
	return s, nil
}

// openPrimaryCall opens a call on the primary control connection, or returns errConnFull. The call counts toward
// maxCallsOnPrimary until the peer has closed its side. A call that its caller abandons counts for the lifetime of the
// connection, because the peer may still be processing it, and QUIC does not report when that ends.
func (c *peerConn) openPrimaryCall(ctx context.Context) (*peerStream, error) {
	if c.openCalls.Add(1) > maxCallsOnPrimary {
		c.openCalls.Add(-1)
		return nil, errConnFull
	}
	s, err := c.openStream(ctx, KindCall)
	if err != nil {
		c.openCalls.Add(-1)
		return nil, err
	}
	s.countsAsCall.Store(true)
	return s, nil
}

// blocksWhenFull reports whether opening a stream waits for capacity on the connection that k identifies. Otherwise the
// caller moves on to the connection with the next index.
func (k connKey) blocksWhenFull() bool { return k.class == classControl && k.index < longCallIndex }
