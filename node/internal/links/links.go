// Package links opens the links that start at a node, and reopens them when they break. It also explains why a link does
// not work.
//
// A link is a QUIC stream that carries the records of one edge from one node to another. A Set has a goroutine for each
// link, and one for the heartbeats with each peer. Canceling their context stops them, and Set.Wait waits for them.
package links

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/stream/datapath"
	"weir/stream/mux"
	"weir/stream/send"
	"weir/topology"
)

const (
	// minRetryDelay and maxRetryDelay bound the backoff between attempts to open a link.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 5 * time.Second
	// maxHeartbeatRetryDelay bounds the backoff between attempts to exchange heartbeats. A new link may be without
	// heartbeats for this long.
	maxHeartbeatRetryDelay = time.Second
)

// Config holds what an Opener needs from its node.
type Config struct {
	Self    topology.Node
	Mux     *mux.Mux // the node's QUIC transport
	AddrOf  func(topology.NodeID) string
	State   func() *state.State
	Members func() []gossip.Member
	Hooks   *datapath.Hooks // for the simulator; may be nil
	Log     *slog.Logger

	// Resting tells whether the node is in idle mode, in which it holds no records and so needs no heartbeats. It returns
	// nil while the node is active. In idle mode, it returns a channel that is closed when that mode ends. If the field
	// itself is nil, the node has no idle mode.
	Resting func() <-chan struct{}
}

// BugDeaf is a planted bug that the simulator must find: the node is deaf to the death of its peers, because it
// exchanges no heartbeats with them.
const BugDeaf datapath.Bug = "heartbeat that never fires"

// Opener opens the links that start at this node, and tracks their failures. Its methods may be called concurrently.
type Opener struct {
	cfg        Config
	generation atomic.Uint64 // counts connection attempts, so that a receiver can reject an attempt older than one it has seen

	mu       sync.Mutex
	failures map[sendingRole]map[topology.Link]linkFailure // protected by mu
}

// New returns the Opener for a node.
func New(cfg Config) *Opener {
	return &Opener{cfg: cfg, failures: make(map[sendingRole]map[topology.Link]linkFailure)}
}

// Set manages a group of links, and the heartbeats with their peers. A node has one Set for the links of its roles. It
// has another for each temporary source of records, which is a `weir put` or a replay of dead letters. A Set must not
// be used concurrently.
type Set struct {
	opener *Opener
	group  sync.WaitGroup
	// links keeps the entry of a link even after Drain, so that Open can wait for the old goroutine before it reopens the link.
	links      map[topology.Link]*managedLink
	heartbeats map[topology.NodeID]context.CancelFunc
}

// managedLink controls the goroutine that keeps one link open.
type managedLink struct {
	draining bool          // drain is closed
	drain    chan struct{} // closed to ask the link to finish
	done     chan struct{} // closed when the goroutine has exited
}

// NewSet returns an empty Set.
func (op *Opener) NewSet() *Set {
	return &Set{opener: op, links: make(map[topology.Link]*managedLink), heartbeats: make(map[topology.NodeID]context.CancelFunc)}
}

// Wait waits until all links and heartbeats have stopped. It does not stop them: their contexts do.
func (s *Set) Wait() { s.group.Wait() }

// Open keeps a link of an outlet open until ctx is done or the link is drained. It does not block.
func (s *Set) Open(ctx context.Context, o *send.Outlet, l topology.Link) {
	previous := s.links[l]
	ml := &managedLink{drain: make(chan struct{}), done: make(chan struct{})}
	s.links[l] = ml
	// Want registers with the outlet that a link of this edge is expected. The outlet compares downstream nodes to find
	// unhealthy ones, and would otherwise take the first node that connects for the only node of its role.
	unregister := o.Want(l.Edge)
	s.group.Go(func() { // runs until the link is drained or ctx is done
		defer close(ml.done)
		defer unregister()
		if previous != nil {
			<-previous.done // A new connection would reset the one that is still draining.
		}
		s.opener.reconnectLoop(ctx, o, l, ml.drain)
	})
}

// Drain asks a link to close once all its records are acked. It does not block.
func (s *Set) Drain(l topology.Link) {
	if ml := s.links[l]; ml != nil && !ml.draining {
		ml.draining = true
		close(ml.drain)
	}
}

// Want reconciles the set with want, the links that should exist. It opens the missing links, drains all others, and
// updates the heartbeats.
func (s *Set) Want(ctx context.Context, o *send.Outlet, want map[topology.Link]bool) {
	for l := range s.links {
		if !want[l] {
			s.Drain(l)
		}
	}
	peers := make(map[topology.NodeID]bool)
	for l := range want {
		peers[l.To] = true
		if ml := s.links[l]; ml == nil || ml.draining {
			s.Open(ctx, o, l)
		}
	}
	s.Beat(ctx, peers)
}

// DrainAll drains all links and waits until they have closed, or ctx is done.
func (s *Set) DrainAll(ctx context.Context) {
	for l := range s.links {
		s.Drain(l)
	}
	for _, ml := range s.links {
		if wait.For(ctx, ml.done) != nil {
			return
		}
	}
}

// Beat exchanges heartbeats with these peers until ctx is done, and with earlier ones until their links have drained.
// When a peer is found dead, the mux closes its connections. That breaks its links, and their records go to other nodes.
func (s *Set) Beat(ctx context.Context, peers map[topology.NodeID]bool) {
	for id, stop := range s.heartbeats {
		if !peers[id] {
			s.afterDrainsTo(id, stop)
			delete(s.heartbeats, id)
		}
	}
	for id := range peers {
		if id == s.opener.cfg.Self.ID || s.heartbeats[id] != nil {
			continue
		}
		ctx, stop := context.WithCancel(ctx)
		s.heartbeats[id] = stop
		s.group.Go(func() { s.opener.Beat(ctx, id) }) // runs until stop is called or ctx is done
	}
}

// afterDrainsTo calls stop once the draining links to a peer have closed. The heartbeats that such a link starts have
// missed none yet, and would alone take up to twice as long to find a dead peer.
func (s *Set) afterDrainsTo(peer topology.NodeID, stop context.CancelFunc) {
	var draining []*managedLink
	for l, ml := range s.links {
		if l.To == peer && ml.draining {
			draining = append(draining, ml)
		}
	}
	s.group.Go(func() { // runs until the links are drained or their contexts are done
		defer stop()
		for _, ml := range draining {
			<-ml.done
		}
	})
}

// reconnectLoop reopens a link whenever it breaks, each time with a new generation, until it is drained or ctx is done.
func (op *Opener) reconnectLoop(ctx context.Context, o *send.Outlet, l topology.Link, drain <-chan struct{}) {
	op.markOpening(l, time.Now())
	defer op.clearFailure(l)
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for ctx.Err() == nil {
		start := time.Now()
		err := op.connectAndServe(ctx, o, l, drain)
		if errors.Is(err, send.ErrDrained) {
			op.cfg.Hooks.Sometimes("a link is drained")
			op.cfg.Log.Debug("link drained", "link", l.Edge, "peer", l.To)
			return
		}
		if ctx.Err() != nil {
			return
		}
		if time.Since(start) > maxRetryDelay {
			backoff.Reset()
		}
		delay := backoff.Next()
		op.recordFailure(l, err, start, time.Now())
		if errors.Is(err, send.ErrSilent) {
			// The peer has not responded, so large packets may be getting lost. Connections over loopback use larger packets than
			// others, and Narrow makes them fall back to small ones. It has no effect elsewhere.
			op.cfg.Mux.Narrow(l.To, op.cfg.AddrOf(l.To))
		}
		op.cfg.Log.Info("link broken, trying again", "link", l.Edge, "peer", l.To, "after", delay, "err", err)
		select {
		case <-time.After(delay):
		case <-drain:
			op.cfg.Hooks.Sometimes("a broken link leaves the layout")
			return // The outlet has already taken back the unacked records.
		case <-ctx.Done():
		}
	}
}

// connectAndServe opens the link once, and returns when it breaks or is drained.
func (op *Opener) connectAndServe(ctx context.Context, o *send.Outlet, l topology.Link, drain <-chan struct{}) error {
	s := op.cfg.State()
	if _, ok := s.Node(l.To); !ok {
		return errors.New("the peer is not a cluster member")
	}
	conn, err := op.cfg.Mux.Open(ctx, l.To, op.cfg.AddrOf(l.To), mux.KindLink)
	if err != nil {
		return err
	}
	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	heartbeats.Go(func() { // runs until cancel
		// The heartbeats of the Set pause in idle mode, and have another context. A draining link still waits for acks, and
		// must notice if the peer dies, so it runs heartbeats of its own.
		if wait.For(ctx, drain) == nil {
			_ = op.cfg.Mux.Beat(ctx, l.To, op.cfg.AddrOf(l.To)) // If the peer is dead, this breaks the link.
		}
	})
	// Hello is the link's first message. The receiver uses Boot and Generation to reject an outdated attempt.
	hello := datapath.Hello{Link: l, Boot: op.cfg.Self.Boot, Generation: op.generation.Add(1), Epoch: s.Epoch}
	err = o.Serve(ctx, conn, hello, drain)
	if remote, ok := conn.(interface{ RetireConn() }); ok && errors.Is(err, send.ErrSilent) {
		remote.RetireConn()
	}
	return err
}

// Beat exchanges heartbeats with a peer until ctx is done. It retries a dead peer with backoff, because attempts can be
// expensive: if another node now listens at the peer's address, each one performs a QUIC handshake before it fails.
func (op *Opener) Beat(ctx context.Context, id topology.NodeID) {
	if op.cfg.Hooks.Has(BugDeaf) {
		<-ctx.Done()
	}
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxHeartbeatRetryDelay}
	for ctx.Err() == nil {
		start, err := time.Now(), error(nil)
		if _, ok := op.cfg.State().Node(id); ok {
			// BeatUnless exchanges heartbeats until the peer is found dead, and pauses them while this node is in idle mode.
			err = op.cfg.Mux.BeatUnless(ctx, id, op.cfg.AddrOf(id), op.cfg.Resting)
		}
		if time.Since(start) > maxRetryDelay {
			backoff.Reset()
		}
		delay := backoff.Next()
		if err != nil && delay == minRetryDelay {
			op.cfg.Hooks.Sometimes("a heartbeat finds a peer dead")
			op.cfg.Log.Info("peer does not respond, its records go to other nodes", "peer", id, "err", err)
		}
		_ = wait.Sleep(ctx, delay) // The loop condition checks ctx.
	}
}
