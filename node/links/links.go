// Package links, which programs that use weir do not need, opens the links that start at a node, and opens them again when they break. It
// also says why a link does not work.
//
// A Set has a goroutine for each link, and one for the heartbeats with each peer. Their context ends them, and Set.Wait waits for
// them.
package links

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/stream"
	"weir/stream/mux"
	"weir/topology"
)

const (
	// retryMin and retryMax are the pauses between two tries of a link.
	retryMin = 100 * time.Millisecond
	retryMax = 5 * time.Second
	// beatRetryMax is the longest pause between two tries to exchange heartbeats: for so long a new link may be without them.
	beatRetryMax = time.Second
)

// Config is what links use of a node.
type Config struct {
	Self    topology.Node
	Mux     *mux.Mux
	AddrOf  func(topology.NodeID) string
	State   func() *consensus.State
	Members func() []gossip.Member
	Hooks   *stream.Hooks // nil: none
	Log     *slog.Logger

	// Resting is that of mux.Mux.BeatUnless. nil: the node never rests
	Resting func() <-chan struct{}

	// FirstRelease reports whether a node runs release 0.1.0, which codes records in another way. nil: none does
	FirstRelease func(context.Context, topology.NodeID) (bool, error)
}

// BugDeaf is a bug for the simulator to find.
const BugDeaf stream.Bug = "heartbeat that never fires"

// Opener opens the links that start at this node. Its methods may be called concurrently.
type Opener struct {
	cfg        Config
	generation atomic.Uint64 // of the newest link

	mu       sync.Mutex
	troubles map[origin]map[topology.Link]trouble // why links do not work
}

// New makes the opener of a node.
func New(cfg Config) *Opener {
	return &Opener{cfg: cfg, troubles: make(map[origin]map[topology.Link]trouble)}
}

// Set is the links of a layout or of an injection, and the heartbeats with their peers. It must not be used concurrently.
type Set struct {
	opener *Opener
	group  sync.WaitGroup
	links  map[topology.Link]*run // drained ones too: the same link may be opened again and waits for their end
	beats  map[topology.NodeID]context.CancelFunc
}

// run is a link of a set.
type run struct {
	drained bool          // drain is closed
	drain   chan struct{} // closed when the link is to end
	ended   chan struct{}
}

// NewSet makes a set without links.
func (op *Opener) NewSet() *Set {
	return &Set{opener: op, links: make(map[topology.Link]*run), beats: make(map[topology.NodeID]context.CancelFunc)}
}

// Wait waits until all links and heartbeats have ended. It does not end them: their contexts do.
func (s *Set) Wait() { s.group.Wait() }

// Open keeps a link of an outlet open until ctx is done or the link is drained. It returns at once.
func (s *Set) Open(ctx context.Context, o *stream.Outlet, l topology.Link) {
	before := s.links[l]
	r := &run{drain: make(chan struct{}), ended: make(chan struct{})}
	s.links[l] = r
	unwant := o.Want(l.Edge)
	s.group.Go(func() { // ended by drain or ctx
		defer close(r.ended)
		defer unwant()
		if before != nil {
			<-before.ended // a new generation would reset the link that still drains
		}
		s.opener.keep(ctx, o, l, r.drain)
	})
}

// Drain ends a link when all of its records are acked.
func (s *Set) Drain(l topology.Link) {
	if r := s.links[l]; r != nil && !r.drained {
		r.drained = true
		close(r.drain)
	}
}

// Want opens the links that the set lacks, and drains those that are not in want.
func (s *Set) Want(ctx context.Context, o *stream.Outlet, want map[topology.Link]bool) {
	for l := range s.links {
		if !want[l] {
			s.Drain(l)
		}
	}
	peers := make(map[topology.NodeID]bool)
	for l := range want {
		peers[l.To] = true
		if r := s.links[l]; r == nil || r.drained {
			s.Open(ctx, o, l)
		}
	}
	s.Beat(ctx, peers)
}

// DrainAll drains all links and waits until they have ended, or ctx is done.
func (s *Set) DrainAll(ctx context.Context) {
	for l := range s.links {
		s.Drain(l)
	}
	for _, r := range s.links {
		if wait.For(ctx, r.ended) != nil {
			return
		}
	}
}

// Beat exchanges heartbeats with exactly these peers until ctx is done. When a peer is dead, the mux closes its connections.
// So its links break, and their records go to other nodes.
func (s *Set) Beat(ctx context.Context, peers map[topology.NodeID]bool) {
	for id, stop := range s.beats {
		if !peers[id] {
			stop()
			delete(s.beats, id)
		}
	}
	for id := range peers {
		if id == s.opener.cfg.Self.ID || s.beats[id] != nil {
			continue
		}
		ctx, stop := context.WithCancel(ctx)
		s.beats[id] = stop
		s.group.Go(func() { s.opener.Beat(ctx, id) }) // ended by stop or ctx
	}
}

// keep opens the link again whenever it breaks, with a new generation each time.
func (op *Opener) keep(ctx context.Context, o *stream.Outlet, l topology.Link, drain <-chan struct{}) {
	op.opening(l, time.Now())
	defer op.untroubled(l)
	backoff := wait.Backoff{Min: retryMin, Max: retryMax}
	for ctx.Err() == nil {
		start := time.Now()
		err := op.serve(ctx, o, l, drain)
		if errors.Is(err, stream.ErrDrained) {
			op.cfg.Hooks.Sometimes("a link is drained")
			op.cfg.Log.Debug("link drained", "link", l.Edge, "peer", l.To)
			return
		}
		if ctx.Err() != nil {
			return
		}
		if time.Since(start) > retryMax {
			backoff.Reset()
		}
		pause := backoff.Next()
		op.troubled(l, err, start, time.Now())
		if errors.Is(err, stream.ErrSilent) {
			op.cfg.Mux.Narrow(l.To, op.cfg.AddrOf(l.To))
		}
		op.cfg.Log.Info("link broken, trying again", "link", l.Edge, "peer", l.To, "after", pause, "err", err)
		select {
		case <-time.After(pause):
		case <-drain:
			op.cfg.Hooks.Sometimes("a broken link leaves the layout")
			return // the outlet has taken back what was not acked
		case <-ctx.Done():
		}
	}
}

// serve opens the link once, and returns when the link breaks or is drained.
func (op *Opener) serve(ctx context.Context, o *stream.Outlet, l topology.Link, drain <-chan struct{}) error {
	s := op.cfg.State()
	if _, ok := s.Node(l.To); !ok {
		return errors.New("the peer is not in the roster")
	}
	first, err := op.FirstRelease(ctx, l.To)
	if err != nil {
		return err
	}
	conn, err := op.cfg.Mux.Open(ctx, l.To, op.cfg.AddrOf(l.To), mux.KindLink)
	if err != nil {
		return err
	}
	var beats sync.WaitGroup
	defer beats.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	beats.Go(func() { // ended by cancel
		select {
		case <-drain: // the set may have ended its heartbeats with this peer
			_ = op.cfg.Mux.Beat(ctx, l.To, op.cfg.AddrOf(l.To)) // if the peer is dead, the link breaks
		case <-ctx.Done():
		}
	})
	hello := stream.Hello{Link: l, Boot: op.cfg.Self.Boot, Generation: op.generation.Add(1), Epoch: s.Epoch, FirstRelease: first}
	return o.Serve(ctx, conn, hello, drain)
}

// FirstRelease is that of the Config.
func (op *Opener) FirstRelease(ctx context.Context, peer topology.NodeID) (bool, error) {
	if op.cfg.FirstRelease == nil {
		return false, nil
	}
	return op.cfg.FirstRelease(ctx, peer)
}

// Beat exchanges heartbeats with a peer until ctx is done. It tries a dead peer less and less often: if another node has its
// address now, each try costs a handshake.
func (op *Opener) Beat(ctx context.Context, id topology.NodeID) {
	if op.cfg.Hooks.Has(BugDeaf) {
		<-ctx.Done()
	}
	backoff := wait.Backoff{Min: retryMin, Max: beatRetryMax}
	for ctx.Err() == nil {
		start, err := time.Now(), error(nil)
		if _, ok := op.cfg.State().Node(id); ok {
			err = op.cfg.Mux.BeatUnless(ctx, id, op.cfg.AddrOf(id), op.cfg.Resting)
		}
		if time.Since(start) > retryMax {
			backoff.Reset()
		}
		pause := backoff.Next()
		if err != nil && pause == retryMin {
			op.cfg.Hooks.Sometimes("a heartbeat finds a peer dead")
			op.cfg.Log.Info("peer does not answer, its records go to other nodes", "peer", id, "err", err)
		}
		_ = wait.Sleep(ctx, pause) // the loop looks at ctx
	}
}
