package mux

import (
	"context"
	"errors"
	"fmt"
	"net"

	"weir/topology"
)

// KindShip is the stream that carries the files of a pipeline. It goes over the data connection, so it delays no heartbeat.
const KindShip Kind = 17

// KindReplica is the stream from the owner of a shard to one of its copies. It goes over the data connection too.
const KindReplica Kind = 18

// KindAnswers is the stream from a node to a store of answers. It goes over the data connection too.
const KindAnswers Kind = 19

// People cause calls, in any number, and a connection carries streamsMax streams. So calls get only a part of the first control
// connection, which raft, proposals and heartbeats need, and have further ones that are dialled when they are needed. A node of any
// release serves calls on a control connection of any index.
const (
	// firstCallsMax is how many streams of the first control connection may be calls.
	firstCallsMax = streamsMax / 2
	// indexLasting is the first control connection for calls that last, and ctlIndexMax is how many control connections there are.
	// Connection 1 is for the short calls beyond firstCallsMax, which wait while it is full.
	indexLasting, ctlIndexMax = 2, 5
)

// LastingMax is how many streams of OpenLasting a node may have to one peer.
const LastingMax = (ctlIndexMax - indexLasting) * streamsMax

// ErrTooManyCalls says that LastingMax streams to the peer are open, or that the peer has not ended them yet.
var ErrTooManyCalls = errors.New("too many lasting calls to one node: end some of them")

// OpenLasting is Open of KindCall for a stream that stays open as long as somebody watches. No other stream ever waits for it.
func (m *Mux) OpenLasting(ctx context.Context, id topology.NodeID, addr string) (net.Conn, error) {
	if id == m.cfg.ID {
		return m.openLocal(ctx, KindCall)
	}
	s, err := m.openFrom(ctx, target{id: id, addr: addr, class: classCtl, index: indexLasting}, KindCall)
	if err != nil {
		return nil, fmt.Errorf("open stream %d to %s: %w", KindCall, subject(id, addr), err)
	}
	return s, nil
}

// openCall opens a call on the first control connection, or returns errFull. The call counts until the peer has ended it. One that its
// caller gives up counts as long as the connection lives: the peer may still work on it, and QUIC does not say when that is over.
func (c *conn) openCall(ctx context.Context) (*stream, error) {
	if c.calls.Add(1) > firstCallsMax {
		c.calls.Add(-1)
		return nil, errFull
	}
	s, err := c.openStream(ctx, KindCall)
	if err != nil {
		c.calls.Add(-1)
		return nil, err
	}
	s.call.Store(true)
	return s, nil
}

// waits reports whether a stream waits for room on the connection. Otherwise it takes the next connection.
func (p place) waits() bool { return p.class == classCtl && p.index < indexLasting }
