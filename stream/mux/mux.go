package mux

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"weir/stream/mux/internal/tunnel"
	"weir/topology"
)

// Kind is the first byte of every stream. It selects the handler at the receiving node.
type Kind byte

// The kinds of stream. Control traffic and pipeline data use separate QUIC connections. The kinds below KindLink use a
// control connection, and the others use a data connection.
const (
	KindHello   Kind = 0 // internal: the first stream of a connection
	KindGossip  Kind = 1
	KindRaft    Kind = 2
	KindWatch   Kind = 3  // the committed Raft entries, for an observer
	KindPropose Kind = 4  // a proposal for the Raft leader
	KindBeat    Kind = 5  // internal: heartbeats
	KindCall    Kind = 6  // RPC calls between nodes
	kindProof   Kind = 15 // internal, on either type of connection: proves that a node has the cluster's new secret after a rotation
	KindLink    Kind = 16 // the records of one pipeline edge
)

// class returns the class of connection, control or data, that carries streams of this kind.
func (k Kind) class() connClass {
	if k < KindLink {
		return classControl
	}
	return classData
}

// maxNodeIDBytes is the maximum length of a node ID. The ID is the common name of the node's certificate, which
// X.509 limits to 64 (RFC 5280, ub-common-name).
const maxNodeIDBytes = 64

// Peer describes a connected node, as it identified itself in HELLO, the first message of a connection.
type Peer struct {
	ID    topology.NodeID
	Boot  uint64 // incarnation number, which increases with each start
	Addr  string // the UDP address from which it connected; "" if it came through a tunnel
	Epoch uint64 // epoch of its copy of the cluster state when it connected
}

// Config holds the identity and the socket of a Mux.
type Config struct {
	// Conn is the node's only socket. Run closes it. Batched I/O, segmentation offload (GSO) and ECN require a
	// *net.UDPConn.
	Conn   net.PacketConn
	Secret []byte          // the cluster secret, 32 bytes; all shared keys derive from it
	ID     topology.NodeID // 1 to 64 bytes
	Boot   uint64          // incarnation number: increases with each start, from 1
	// Key is the node's private key, which stays the same across restarts. If it is nil, a temporary key is generated.
	Key ed25519.PrivateKey
	// ResetSecret is the source of the key for QUIC stateless resets, with which a restarted node tells peers that their old
	// connections are gone. That works only if the key is the same across restarts of the node. Unlike the cluster secret,
	// it cannot change while the Mux runs. If it is nil, Secret is used.
	ResetSecret []byte
	// LogID returns the ID of the node's Raft log, which must be the same as that of its peers. If it returns 0 or is nil,
	// the node has no log yet, and may connect to a peer with any log.
	LogID func() uint64
	Epoch func() uint64 // epoch of the node's copy of the cluster state; nil means 0
	Log   *slog.Logger  // nil discards the log
	// Slack returns extra time to add to timeouts, because this process is itself being scheduled late. nil means none.
	Slack func() time.Duration
	// PeerSlack returns the extra time that an overloaded peer needs for its responses. nil means none.
	PeerSlack func(topology.NodeID) time.Duration
	// Doubts reports whether a peer is suspected to have died, on evidence other than heartbeats. Such a peer is declared
	// dead after fewer missed heartbeats. nil means that there is never such evidence.
	Doubts func(topology.NodeID) bool
	// CheckRelease returns an error if an incarnation of a peer is known to run a release that is too old. The handshake
	// then fails with ErrVersion, and the peer is sent the error's text. nil accepts all peers.
	CheckRelease func(id topology.NodeID, boot uint64) error
	// Reached is the simulator's coverage hook, and is called when a rare branch is taken. It may be nil.
	Reached func(branch string)
	// Directory describes the cluster. If it is nil, the Mux looks for no relays.
	Directory Directory
	NoRelay   bool // forward no packets for other nodes
}

// Validate returns an error that names the first invalid field.
func (c Config) Validate() error {
	switch {
	case c.Conn == nil:
		return errors.New("mux: Conn is nil")
	case len(c.Secret) != secretBytes:
		return fmt.Errorf("mux: Secret has %d bytes, but must have %d", len(c.Secret), secretBytes)
	case c.ID == "" || len(c.ID) > maxNodeIDBytes:
		return fmt.Errorf("mux: ID has %d bytes, but must have 1 to %d", len(c.ID), maxNodeIDBytes)
	case c.Boot == 0:
		return errors.New("mux: Boot is 0, starts are counted from 1")
	}
	return nil
}

// streamHandler serves one accepted stream.
type streamHandler func(ctx context.Context, p Peer, c net.Conn)

// Mux carries all traffic between this node and its peers over one UDP socket. Callers open streams by node ID and
// Kind, and the Mux dials, authenticates and reuses the underlying QUIC connections. It also sends and receives raw
// (non-QUIC) packets, which gossip uses.
//
// All methods may be called concurrently. Those that need the network block until Run has started.
type Mux struct {
	// The following fields are immutable after New.
	cfg           Config
	certSerial    *big.Int      // random serial number of this process's certificates, by which it notices that it has dialed itself
	secretRetired chan struct{} // signaled when a peer reports that the cluster has replaced our secret and no longer accepts it
	superseded    chan struct{} // signaled when a newer incarnation of this node is known to be running
	transport     *quic.Transport
	// tunnelTransport has the connections to peers that UDP does not reach. Its packets travel through router.
	tunnelTransport *quic.Transport
	router          *tunnel.Router

	// The handlers are immutable once Run is called.
	handlers      map[Kind]streamHandler
	packetHandler func(b []byte, from net.Addr)

	conns       *connTable
	external    externalPeers
	wrongNodes  wrongNodeCache
	packetQueue chan rawPacket             // raw packets that wait for packetHandler
	tasks       chan func(context.Context) // functions for Run to start in group
	stopping    chan struct{}              // closed when Run starts to shut down
	group       sync.WaitGroup             // only Run and the group's own goroutines add to it
	dialSeq     atomic.Uint64              // numbers our dials, so that the later of two duplicate connections wins

	secrets          atomic.Pointer[secretSet]
	smallPacketsOnly atomic.Bool      // set once large packets have been lost on loopback
	handshakes       handshakeLimiter // limits inbound handshakes
	rejectionLog     logThrottle
	supersededTimer  streakTimer   // how long peers have been rejecting us in favor of a newer incarnation
	droppedPackets   atomic.Uint64 // packets dropped because a queue was full
	foreignPackets   atomic.Uint64 // packets that were neither QUIC nor valid raw packets
}

// New validates cfg and creates a Mux, which takes ownership of the socket. Nothing runs until Run is called.
func New(cfg Config) (*Mux, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.LogID == nil {
		cfg.LogID = func() uint64 { return 0 }
	}
	if cfg.Epoch == nil {
		cfg.Epoch = func() uint64 { return 0 }
	}
	if cfg.Slack == nil {
		cfg.Slack = func() time.Duration { return 0 }
	}
	if cfg.Directory == nil {
		cfg.Directory = emptyDirectory{}
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	if cfg.ResetSecret == nil {
		cfg.ResetSecret = cfg.Secret
	}
	keys, err := deriveKeys(cfg.ResetSecret, cfg.ID)
	if err != nil {
		return nil, fmt.Errorf("mux: derive keys: %w", err)
	}
	if err := checkClock(time.Now()); err != nil {
		return nil, fmt.Errorf("mux: %w", err)
	}
	var serial [16]byte
	_, _ = rand.Read(serial[:]) // crypto/rand.Read never fails
	m := &Mux{
		cfg:           cfg,
		certSerial:    new(big.Int).SetBytes(serial[:]),
		secretRetired: make(chan struct{}, 1),
		superseded:    make(chan struct{}, 1),
		handlers:      make(map[Kind]streamHandler),
		packetHandler: func([]byte, net.Addr) {},
		conns:         newConnTable(cfg.ID),
		packetQueue:   make(chan rawPacket, packetQueueLen),
		tasks:         make(chan func(context.Context)),
		stopping:      make(chan struct{}),
	}
	if err := m.SetSecrets([][]byte{cfg.Secret}, nil); err != nil { // no secret has been retired yet
		return nil, err
	}
	m.handlers[KindBeat] = echoHeartbeats
	disableQUICBufferWarning()
	m.transport = &quic.Transport{
		Conn:                enableGRO(cfg.Conn, m.enqueuePacket), // with UDP generic receive offload, where available
		StatelessResetKey:   &keys.resetKey,
		VerifySourceAddress: m.handshakes.mustVerifyAddress,
		ConnContext:         m.admitHandshake,
		Tracer:              dropCounter{&m.droppedPackets}, // counts the packets that quic-go drops because a queue is full
	}
	m.initTunnels(&keys.resetKey)
	return m, nil
}

// Handle registers the handler for a kind of stream, and must be called before Run. Each stream is served on its
// own goroutine, which Run waits for. The handler's ctx is canceled when the connection closes, and c is closed
// when h returns.
func (m *Mux) Handle(k Kind, h func(ctx context.Context, p Peer, c net.Conn)) {
	if _, exists := m.handlers[k]; exists || k == KindHello || k == kindProof {
		panic(fmt.Sprintf("mux: kind %d has a handler", k))
	}
	m.handlers[k] = h
}

// HandlePacket registers the handler for raw packets, and must be called before Run. The handler is called
// sequentially, and may retain b.
func (m *Mux) HandlePacket(h func(b []byte, from net.Addr)) { m.packetHandler = h }

// Run serves the socket until ctx is done or the socket fails. Before it returns, it closes all connections so that the
// peers are notified, waits for all handlers, and closes the transport and the socket.
func (m *Mux) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	conf := quicConfig()
	conf.GetConfigForClient = func(c *quic.ClientInfo) (*quic.Config, error) { return m.quicConfigFor(c.RemoteAddr), nil }
	// While the cluster secret is being rotated, a node holds several secrets, each with its own TLS configuration. The
	// listener needs a base configuration, and gets that of the oldest. Each handshake replaces it with that of the newest
	// secret that both nodes hold.
	server := m.secrets.Load().serverConfigs[0].Clone()
	server.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		return m.secrets.Load().serverConfigFor(hello), nil
	}
	ln, err := m.transport.Listen(server, conf)
	if err != nil {
		close(m.stopping)
		return errors.Join(fmt.Errorf("listen on %s: %w", m.cfg.Conn.LocalAddr(), err), m.cfg.Conn.Close())
	}
	tunnelListener, err := m.tunnelTransport.Listen(server, conf)
	if err != nil {
		close(m.stopping)
		return errors.Join(fmt.Errorf("listen on tunnels: %w", err), m.transport.Close(), m.cfg.Conn.Close())
	}
	m.logSmallSocketBuffer()
	var socketErr error // written before cancel, read after group.Wait
	m.group.Go(func() {
		socketErr = m.acceptLoop(ctx, ln)
		cancel(socketErr)
	})
	m.group.Go(func() { _ = m.acceptLoop(ctx, tunnelListener) }) // has no socket that could fail
	m.group.Go(func() { m.readPackets(ctx) })
	m.group.Go(func() { m.dispatchPackets(ctx) })
	m.runTasks(ctx)
	return errors.Join(socketErr, tunnelListener.Close(), m.tunnelTransport.Close(), ln.Close(), m.transport.Close(), m.cfg.Conn.Close())
}

// runTasks starts a goroutine for each submitted task until ctx is done. It then rejects new tasks and connections,
// and waits for all goroutines of the Mux.
func (m *Mux) runTasks(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case f := <-m.tasks:
			m.group.Go(func() { f(ctx) })
		case <-ctx.Done():
		}
	}
	close(m.stopping)
	m.conns.close()
	m.router.Close()
	m.group.Wait()
}

// submitTask has Run start f on a new goroutine. The ctx argument bounds only the submission. f receives Run's
// context.
func (m *Mux) submitTask(ctx context.Context, f func(context.Context)) error {
	select {
	case m.tasks <- f:
		return nil
	case <-m.stopping:
		return ErrClosed
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Open opens a stream to the node id, over an existing connection or over a new one. addr is the address that the
// node advertises, and one of several paths that a dial tries (pathSelector). Open has
// already written the kind byte when it returns. The peer may still reject the stream, in which case the first Read
// fails. An empty id accepts whichever node of the cluster is at addr, which is useful for seed addresses. This
// node's own ID yields an in-memory pipe.
//
// Close on the returned net.Conn delivers the data written so far, and cancels reading. The value also has a Reset
// method, available through a type assertion, which aborts both directions.
func (m *Mux) Open(ctx context.Context, id topology.NodeID, addr string, k Kind) (net.Conn, error) {
	if id == m.cfg.ID {
		return m.openLocal(ctx, k)
	}
	s, err := m.openRemote(ctx, id, addr, k)
	if errors.Is(err, errDialedSelf) {
		return m.openLocal(ctx, k)
	}
	if err != nil {
		return nil, fmt.Errorf("open stream %d to %s: %w", k, describeNode(id, addr), err)
	}
	s.table = m.conns
	s.slack = func() time.Duration { return m.streamSlack(s.conn.peer.ID) }
	return s, nil
}

// Resolve dials a seed address and returns the identity of the node there. That may be this node itself.
func (m *Mux) Resolve(ctx context.Context, addr string) (Peer, error) {
	c, err := m.connect(ctx, dialTarget{addr: addr, class: classControl})
	if errors.Is(err, errDialedSelf) {
		return m.localPeer(), nil
	}
	if err != nil {
		return Peer{}, fmt.Errorf("resolve %s: %w", addr, err)
	}
	return c.peer, nil
}

// LogAt returns the ID of the Raft log of the node at addr, which it dials if necessary. The ID is the one that the node
// had when the connection was made, or 0 if it had no log.
func (m *Mux) LogAt(ctx context.Context, addr string) (uint64, error) {
	c, err := m.connect(ctx, dialTarget{addr: addr, class: classControl})
	if err != nil {
		return 0, fmt.Errorf("ask %s for its log: %w", addr, err)
	}
	return c.logID, nil
}

// Peers returns the nodes to which there is an open connection, sorted by ID.
func (m *Mux) Peers() []Peer {
	peers := m.conns.peers()
	slices.SortFunc(peers, func(a, b Peer) int { return strings.Compare(string(a.ID), string(b.ID)) })
	return peers
}

// Path describes the network path to one peer. It holds the statistics of the data connections to that peer, since
// those connections were established.
type Path struct {
	RTT  time.Duration `json:"rtt"`  // smoothed (RFC 9002, section 5.3)
	Sent uint64        `json:"sent"` // packets
	Lost uint64        `json:"lost"`
	// Relay and Missing are as in Route.
	Relay   topology.NodeID `json:"relay,omitempty"`
	Missing bool            `json:"missing,omitempty"`
}

// Paths returns the network statistics for each peer to which this node has a data connection, or no direct path.
func (m *Mux) Paths() map[topology.NodeID]Path {
	paths := make(map[topology.NodeID]Path)
	for _, c := range m.conns.allConns() {
		if c.key.class != classData {
			continue
		}
		sum, stats := paths[c.peer.ID], c.quicConn.ConnectionStats()
		paths[c.peer.ID] = Path{RTT: max(sum.RTT, stats.SmoothedRTT), Sent: sum.Sent + stats.PacketsSent, Lost: sum.Lost + stats.PacketsLost}
	}
	for peer, route := range m.Routes() {
		if path := paths[peer]; route.Relay != "" || route.Missing {
			path.RTT, path.Relay, path.Missing = max(path.RTT, route.RTT), route.Relay, route.Missing
			paths[peer] = path
		}
	}
	return paths
}

// ClusterID returns the ID of the cluster: 16 hex digits that derive from its secret. While the secret is being
// rotated, the Mux accepts two, and the ID is that of the older one.
func (m *Mux) ClusterID() string { return m.secrets.Load().keys[0].clusterIDHex() }

// ClusterID returns the cluster ID that derives from a secret.
func ClusterID(secret []byte) (string, error) {
	k, err := deriveKeys(secret, "")
	return k.clusterIDHex(), err
}

// localPeer returns this node as a peer would see it.
func (m *Mux) localPeer() Peer {
	return Peer{ID: m.cfg.ID, Boot: m.cfg.Boot, Addr: m.cfg.Conn.LocalAddr().String(), Epoch: m.cfg.Epoch()}
}

// describeNode formats a node for an error message, with its ID if that is known.
func describeNode(id topology.NodeID, addr string) string {
	if id == "" {
		return addr
	}
	return fmt.Sprintf("%s at %s", id, addr)
}

// reportRareBranch notifies the simulator's coverage hook, Config.Reached, that a rare branch was taken.
func (m *Mux) reportRareBranch(branch string) {
	if m.cfg.Reached != nil {
		m.cfg.Reached(branch)
	}
}
