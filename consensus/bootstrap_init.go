package consensus

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"

	"golang.org/x/sync/errgroup"
)

const (
	// seedQueryTimeout is how long a seed, a configured address of a peer, may take to respond. It covers the handshake
	// and one exchange of messages on a slow network.
	seedQueryTimeout = time.Second
	// initRetryDelay is the pause before the seeds are queried again, while another node may be creating the cluster.
	initRetryDelay = 50 * time.Millisecond
)

// ErrInitialised is returned if a cluster already exists, or is being created.
var ErrInitialised = errors.New("a cluster already exists")

// Init creates a single-node cluster that other nodes can join, and returns the ID of its log. It first queries the
// seeds, the configured addresses of peers, and extraAddrs, given as host:port. If this node or any node that responds
// already belongs to a cluster, Init returns ErrInitialised.
//
// If Init runs on two nodes concurrently, only one of them creates a cluster. If they cannot reach each other, both do,
// and the two clusters reject each other from then on.
func (c *Consensus) Init(ctx context.Context, extraAddrs ...string) (logID uint64, err error) {
	if err := c.checkNoCluster(); err != nil {
		return 0, err
	}
	defer c.initNonce.Store(0)
	if err := c.winInitRace(ctx, slices.Concat(c.seeds, extraAddrs)); err != nil {
		return 0, err
	}
	result := make(chan error, 1)
	select {
	case c.initRequests <- result:
		err = <-result // raftLoop responds immediately
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return 0, err
	}
	s, err := c.waitUntil(ctx, func(s *state.State) bool { return s.LogID != 0 })
	if err != nil {
		return 0, err
	}
	return s.LogID, nil
}

// winInitRace returns nil once no other reachable node is creating a cluster. Each contender advertises a random nonce
// before it queries the others, so of two contenders at least one sees the other. A contender that sees a higher nonce
// stops advertising its own. The one with the highest nonce keeps querying until no other nonce is advertised, and then
// has won. The caller must clear initNonce afterwards.
func (c *Consensus) winInitRace(ctx context.Context, addrs []string) error {
	nonce := 1 + rand.Uint64N(math.MaxUint64)
	for advertise := true; ; {
		if advertise {
			c.initNonce.Store(nonce)
		} else {
			c.initNonce.Store(0)
		}
		rivalNonce, err := c.highestPeerNonce(ctx, addrs, nonce)
		if err != nil || advertise && rivalNonce == 0 {
			return err
		}
		advertise = rivalNonce < nonce
		if wait.Sleep(ctx, initRetryDelay) != nil {
			return fmt.Errorf("%w: another node is creating it", ErrInitialised)
		}
	}
}

// highestPeerNonce returns the highest nonce other than own that a node at addrs advertises, or 0. It returns an error
// if one of these nodes already belongs to a cluster. Unreachable nodes are ignored.
func (c *Consensus) highestPeerNonce(ctx context.Context, addrs []string, own uint64) (highest uint64, err error) {
	nonces := make([]uint64, len(addrs))
	group, groupCtx := errgroup.WithContext(ctx)
	for i, addr := range addrs {
		group.Go(func() error { // bounded by seedQueryTimeout
			seed := watchTarget{addr: addr}
			queryCtx, cancel := context.WithTimeout(groupCtx, c.queryTimeout(seed, seedQueryTimeout, 0))
			defer cancel()
			resp, err := c.fetchStatus(queryCtx, seed)
			switch {
			case err != nil:
			case resp.LogID != 0:
				return fmt.Errorf("%w: the node at %s belongs to log %016x, and this one is about to join it",
					ErrInitialised, addr, resp.LogID)
			// Making is the nonce that the peer advertises. Skip this node's own nonce, since a node may be its own seed.
			case resp.Making != own:
				nonces[i] = resp.Making
			}
			return nil
		})
	}
	err = group.Wait()
	return slices.Max(append(nonces, 0)), err
}

// handleInitRequest is the part of Init that runs on raftLoop's goroutine.
func (c *Consensus) handleInitRequest(ctx context.Context) error {
	if err := c.checkNoCluster(); err != nil {
		return err
	}
	if c.currentVoter() != nil {
		return fmt.Errorf("%w: this node is becoming one of its voters", ErrInitialised)
	}
	return c.startVoter(ctx, true) // true: create a single-node cluster
}

// checkNoCluster returns ErrInitialised if this node already has a log, or is helping to create a cluster without Init.
// The latter happens when nodes are started with --expect N, which makes them agree on the initial voters by Paxos. Once
// this node has accepted a Paxos proposal, those nodes may start a log at any time.
func (c *Consensus) checkNoCluster() error {
	if s := c.State(); s.LogID != 0 {
		return fmt.Errorf("%w: this node belongs to log %016x", ErrInitialised, s.LogID)
	}
	// While Init advertises its nonce, this node rejects new Paxos proposals. One that it accepted just before may still be
	// on its way to disk, so wait for that write by locking c.formation, the node's Paxos state. Acquire returns the
	// function that unlocks.
	defer c.formation.writeLock.Acquire()()
	if c.formation.hasAccepted() {
		return fmt.Errorf("%w: the nodes with --expect are creating it", ErrInitialised)
	}
	return nil
}
