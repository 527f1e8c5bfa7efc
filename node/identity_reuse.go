package node

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/failure/exitcode"
	"weir/stream/mux"
	"weir/topology"
)

// A node ID may be reused with a new, empty data directory, for example when a machine is replaced. Each incarnation
// of a node has a boot number. Peers treat the incarnation with the highest one as the holder of the ID, and drop
// their connections to all others. A node that starts without a data directory, or with a new one, therefore does two
// things:
//
//  1. It takes its first boot number from the clock, so that the number exceeds those of earlier nodes with the ID.
//  2. Before it sends anything under the ID, it checks that no live node holds it. For that it contacts its seeds, the
//     addresses given with --join. It uses a temporary QUIC transport (mux.Mux), called the guest, which dials under a
//     random ID, so that peers drop no connections because of it.

// idCheckTimeout is how long a new node waits for its seeds, and then for another node with its ID: enough for a
// handshake and a transfer of the cluster state on a slow network.
const idCheckTimeout = 2 * time.Second

// mayReuseID reports whether another node may have had this node's ID before. It is false in these cases:
//
//   - The ID is generated, or the node joins no cluster.
//   - One command, such as weir up, starts all the nodes together. Config.Together is then their number.
//   - The node is the temporary node of a CLI command, and so has the tag TagCaller.
func (c Config) mayReuseID() bool {
	return c.ID != "" && len(c.Join) > 0 && c.Together == 0 && !slices.Contains(c.Tags, topology.TagCaller)
}

// firstBoot returns the boot number for the first start of a node.
func (c Config) firstBoot() uint64 {
	if !c.mayReuseID() {
		return 1
	}
	return uint64(max(1, time.Now().UnixMilli()))
}

// checkIDAvailable returns an error if this node has no Raft log yet and its ID is in use. If no seed responds, the check
// passes, and a duplicate can only be detected later, while the node runs. It also sets n.startedWithoutLog.
func (n *Node) checkIDAvailable(ctx context.Context) error {
	n.startedWithoutLog = n.consensus.State().LogID == 0 // a log ID of 0 means no Raft log
	if !n.startedWithoutLog || !n.cfg.mayReuseID() {
		return nil
	}
	var conflict error
	err := n.mux.AsGuest(ctx, func(guest *mux.Mux) {
		s, holderAddr := n.fetchSeedState(ctx, guest)
		// If the roster lists this ID under another address, check whether a node still responds there.
		if entry, inRoster := s.Node(n.self.ID); holderAddr == "" && inRoster && entry.Addr != n.self.Addr {
			if peer := n.identifyPeer(ctx, guest, entry.Addr); peer.ID == n.self.ID && peer.Boot != n.self.Boot {
				holderAddr = entry.Addr
			}
		}
		if holderAddr != "" {
			conflict = &DuplicateError{ID: n.self.ID, Addr: holderAddr}
		} else {
			conflict = n.checkIncarnation(s)
		}
	})
	return cmp.Or(err, conflict)
}

// fetchSeedState contacts all seeds concurrently. It returns the first cluster state that arrives, or else an empty one.
// If a seed is itself an earlier incarnation with this node's ID, holderAddr is its address.
func (n *Node) fetchSeedState(ctx context.Context, guest *mux.Mux) (s *state.State, holderAddr string) {
	addrs := n.candidateAddrs(ctx)
	ctx, cancel := context.WithTimeout(ctx, idCheckTimeout)
	defer cancel()
	states := make([]*state.State, len(addrs))
	holderAddrs := make([]string, len(addrs))
	var group sync.WaitGroup
	for i, addr := range addrs {
		group.Go(func() { // stopped by cancel or idCheckTimeout
			switch peer := n.identifyPeer(ctx, guest, addr); {
			case peer.ID == "":
				return
			case peer.ID == n.self.ID && peer.Boot < n.self.Boot:
				holderAddrs[i] = addr
			default:
				states[i] = fetchPeerState(ctx, guest, peer)
			}
			if holderAddrs[i] != "" || states[i] != nil {
				cancel()
			}
		})
	}
	group.Wait()
	return cmp.Or(cmp.Or(states...), new(state.State)), cmp.Or(holderAddrs...)
}

// identifyPeer returns the node at addr, or the zero value if none responds in time. Concurrently, probeUDP sends a plain
// UDP packet, which ends the wait early if the port is closed or unreachable.
func (n *Node) identifyPeer(ctx context.Context, guest *mux.Mux, addr string) mux.Peer {
	var probe sync.WaitGroup
	defer probe.Wait()
	ctx, cancel := context.WithTimeout(ctx, idCheckTimeout)
	defer cancel()
	if !n.isSimulated() {
		probe.Go(func() { // stopped by cancel
			if probeUDP(ctx, addr) != nil {
				cancel()
			}
		})
	}
	peer, _ := guest.Resolve(ctx, addr)
	return peer
}

// fetchPeerState returns the cluster state of a connected peer, or nil if the peer has none or does not send it.
func fetchPeerState(ctx context.Context, guest *mux.Mux, peer mux.Peer) *state.State {
	// Open the kind of stream on which observers follow the state, and read just the current state from it.
	conn, err := guest.Open(ctx, peer.ID, peer.Addr, mux.KindWatch)
	if err != nil {
		return nil
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	s, err := consensus.Peek(conn)
	if err != nil {
		return nil
	}
	return s
}

// checkIncarnation returns an error if, according to s, the cluster will never admit this incarnation of the node: the
// cluster has declared it lost, or has seen a later one.
func (n *Node) checkIncarnation(s *state.State) error {
	var lastDeparture state.Departure
	for _, d := range s.Departed {
		if d.ID == n.self.ID && d.Boot >= lastDeparture.Boot {
			lastDeparture = d
		}
	}
	entry, _ := s.Node(n.self.ID)
	switch latest := max(entry.Boot, lastDeparture.Boot); {
	// There is no conflict if this node is draining anyway (Leaving), or if the cluster knows of no later incarnation and has
	// not seen this one depart.
	case n.runner.Leaving(), entry.Boot <= n.self.Boot && lastDeparture.Boot < n.self.Boot:
		return nil
	case latest == n.self.Boot && lastDeparture.GaveUp: // the cluster declared this very incarnation lost
		return n.evictedError()
	case n.startedWithoutLog:
		return n.restartAboveBoot(latest)
	}
	// The node's data directory has an outdated boot number, for example because it is an old copy. The error's field Kept
	// means that the ID was loaded from a data directory.
	return &DuplicateError{ID: n.self.ID, Kept: true}
}

// evictedError returns the error that stops a node that the cluster has declared lost. If an operator did that, with
// `weir cluster evict`, a service manager must not restart the node. An ephemeral node is declared lost automatically, so
// it exits with exitcode.Busy, which means "try again" and allows a restart.
func (n *Node) evictedError() error {
	err := &DuplicateError{ID: n.self.ID, Kept: n.cfg.DataDir != "", Evicted: true} // Kept: the ID is stored in a data directory
	if n.cfg.Ephemeral {
		return exitcode.Wrap(exitcode.Busy, err)
	}
	return err
}

// restartAboveBoot ensures that the next start in this data directory gets a boot number above boot. It returns the
// error that stops the current incarnation, with an exit code that allows a restart.
func (n *Node) restartAboveBoot(boot uint64) error {
	if n.dir.path != "" {
		n.dir.Boot = boot
		if err := n.dir.writeIdentity(); err != nil {
			return err
		}
	}
	return exitcode.Wrap(exitcode.Busy, &DuplicateError{ID: n.self.ID})
}
