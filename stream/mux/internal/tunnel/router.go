// Package tunnel carries packets between nodes that cannot exchange UDP, in the manner of Tailscale's DERP.
//
// A tunnel is an authenticated byte stream to a neighbor: a stream of a direct QUIC connection, or an ssh session. A
// relay is a neighbor of two nodes that forwards frames from one tunnel to the other, by node ID:
//
//	a ══ tunnel ══ relay ══ tunnel ══ b
//	└──────── QUIC connection ────────┘
//
// The frames hold the packets of an ordinary QUIC connection, so encryption and flow control are end to end. A relay
// stores only bounded queues, and its death is no more than packet loss. A frame passes at most one relay.
//
// The package reads nothing from the UDP socket and knows no IP addresses. A forged or replayed datagram therefore
// never reaches it.
package tunnel

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// idleTimeout is how long a route or a tunnel outlives its last packet. Gossip contacts each of 200 nodes more often.
	idleTimeout = 2 * time.Minute
	// redialDelay is the pause after a tunnel has failed to open. The longer pause applies while an external tunnel
	// leads to the same neighbor.
	redialDelay             = time.Second
	redialDelayWithExternal = 30 * time.Second
	// maxPeers bounds the routes and the dialed tunnels. It equals the maximum size of a cluster.
	maxPeers = 4096
)

// Config connects a Router to its node. All fields but NoRelay are required.
type Config struct {
	Self    topology.NodeID
	NoRelay bool // forward nothing for other nodes
	// Dial opens a stream on a direct connection. The other end passes its side to Router.Serve.
	Dial func(context.Context, topology.NodeID) (io.ReadWriteCloser, error)
	// Relays returns a few nodes through which to look for a peer. A higher round yields other nodes, if there are more.
	Relays func(peer topology.NodeID, round int) []topology.NodeID
	// Leader returns the orchestrator, which is the relay of last resort.
	Leader func() topology.NodeID
	// Slack returns the extra time that a response needs while this node or the peer is overloaded.
	Slack func(topology.NodeID) time.Duration
	// HandleRaw receives what a peer has passed to SendRaw. It must neither block nor retain b.
	HandleRaw func(b []byte, from net.Addr)
	Log       *slog.Logger
}

// Router owns a node's tunnels and routes. It does nothing until a route is requested or a neighbor opens a tunnel.
// Its methods may be called concurrently.
type Router struct {
	cfg       Config
	conn      *packetConn
	createdAt time.Time       // the origin of the times in pings
	lifetime  context.Context // canceled by Close, while it holds mu
	cancel    context.CancelFunc
	group     sync.WaitGroup // a goroutine for each route and each dialed tunnel

	forwarded, dropped atomic.Uint64 // packets of other nodes

	mu       sync.Mutex
	tunnels  map[topology.NodeID]*tunnel // the newest QUIC tunnel to each neighbor, which may still be opening
	external map[topology.NodeID]*tunnel
	routes   map[topology.NodeID]*route
}

// NewRouter returns a Router, which must be closed if it has been used.
func NewRouter(cfg Config) *Router {
	r := &Router{
		cfg: cfg, createdAt: time.Now(), routes: make(map[topology.NodeID]*route),
		tunnels: make(map[topology.NodeID]*tunnel), external: make(map[topology.NodeID]*tunnel),
	}
	r.conn = &packetConn{router: r, readDue: make(chan struct{}, 1)}
	r.lifetime, r.cancel = context.WithCancel(context.Background())
	return r
}

// Close stops the Router's goroutines, and waits for them.
func (r *Router) Close() {
	r.mu.Lock()
	r.cancel()
	r.mu.Unlock()
	r.group.Wait()
}

// PacketConn returns the socket for QUIC connections through tunnels. Its addresses have the type Addr.
func (r *Router) PacketConn() net.PacketConn { return r.conn }

// Relayed returns how many packets of other nodes this node has forwarded, and how many did not fit into a queue.
func (r *Router) Relayed() (forwarded, dropped uint64) { return r.forwarded.Load(), r.dropped.Load() }

// Serve runs a tunnel that a neighbor has dialed, until it ends or ctx is done.
func (r *Router) Serve(ctx context.Context, neighbor topology.NodeID, stream io.ReadWriteCloser) {
	r.runTunnel(ctx, r.tunnels, newTunnel(neighbor), stream)
}

// ServeExternal is like Serve, for a stream that does not depend on UDP. A QUIC tunnel to the neighbor takes precedence.
func (r *Router) ServeExternal(ctx context.Context, neighbor topology.NodeID, stream io.ReadWriteCloser) {
	t := newTunnel(neighbor)
	t.external = true
	r.runTunnel(ctx, r.external, t, stream)
}

// runTunnel lists t in table while it runs. A tunnel that t replaces continues to receive until it is idle.
func (r *Router) runTunnel(ctx context.Context, table map[topology.NodeID]*tunnel, t *tunnel, stream io.ReadWriteCloser) {
	r.mu.Lock()
	table[t.neighbor] = t
	r.mu.Unlock()
	err := t.run(ctx, stream, r.handleFrame)
	r.removeTunnel(table, t)
	r.cfg.Log.Debug("tunnel closed", "peer", t.neighbor, "err", err)
}

func (r *Router) removeTunnel(table map[topology.NodeID]*tunnel, t *tunnel) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if table[t.neighbor] == t {
		delete(table, t.neighbor)
	}
}

// dialTunnel opens and runs t. After a failure, t stays listed for retryDelay, which prevents another dial.
func (r *Router) dialTunnel(t *tunnel, retryDelay time.Duration) {
	stream, err := r.cfg.Dial(r.lifetime, t.neighbor)
	if err == nil {
		r.runTunnel(r.lifetime, r.tunnels, t, stream)
		return
	}
	_ = wait.Sleep(r.lifetime, retryDelay) // fails only when the Router closes
	r.removeTunnel(r.tunnels, t)
}

// sendVia queues f for a neighbor, and reports whether it did. Without a QUIC tunnel, it starts to dial one.
func (r *Router) sendVia(neighbor topology.NodeID, f *frame) bool {
	r.mu.Lock()
	t := r.tunnels[neighbor]
	if t == nil && r.canAddLocked(len(r.tunnels)) {
		dialed, retryDelay := newTunnel(neighbor), redialDelay
		if r.external[neighbor] != nil {
			retryDelay = redialDelayWithExternal
		}
		t, r.tunnels[neighbor] = dialed, dialed
		r.group.Go(func() { r.dialTunnel(dialed, retryDelay) })
	}
	if r.usesExternalLocked(neighbor) {
		t = r.external[neighbor]
	}
	r.mu.Unlock()
	return t != nil && t.send(f)
}

// canAddLocked reports whether a table of the given size may get another entry with a goroutine.
func (r *Router) canAddLocked(size int) bool { return size < maxPeers && r.lifetime.Err() == nil }

func (r *Router) usesExternalLocked(neighbor topology.NodeID) bool {
	if r.external[neighbor] == nil {
		return false
	}
	t := r.tunnels[neighbor]
	return t == nil || !t.running.Load()
}

// handleFrame delivers or forwards a frame that has arrived on t.
func (r *Router) handleFrame(t *tunnel, f *frame) {
	switch {
	case f.from == r.cfg.Self:
	case f.to != r.cfg.Self:
		r.forward(t, f)
	case f.kind == kindControl, f.kind == kindData:
		r.conn.deliver(f)
	case f.kind == kindRaw:
		r.cfg.HandleRaw(f.payload, Addr{Node: f.from})
	case f.kind == kindPing:
		r.confirmRoute(f.from, t.neighbor, 0)
		t.send(&frame{kindPong, r.cfg.Self, f.from, f.payload})
	case f.kind == kindPong:
		r.confirmRoute(f.from, t.neighbor, time.Since(r.createdAt)-time.Duration(f.number()))
	}
}

// forward relays a frame. Only the neighbor's own frames qualify, so no frame can loop.
func (r *Router) forward(t *tunnel, f *frame) {
	if r.cfg.NoRelay || f.from != t.neighbor {
		return
	}
	switch queued := r.sendVia(f.to, f); {
	case !f.kind.carriesPacket():
	case queued:
		r.forwarded.Add(1)
	default:
		r.dropped.Add(1)
	}
}
