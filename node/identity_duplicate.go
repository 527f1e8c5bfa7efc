package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"weir/gossip"
	"weir/stream/mux"
	"weir/topology"
)

const (
	// duplicateProbeTimeout is how long another node with this node's ID may take to respond: enough for a QUIC handshake
	// and an exchange of identities at a round-trip time of 100 ms. A node that restarts at a new address waits this long
	// before it does anything else.
	duplicateProbeTimeout = time.Second
	// duplicateProbeInterval is how often the probe is repeated while the roster lists this ID at another address.
	duplicateProbeInterval = 5 * time.Second
)

// DuplicateError reports that a node cannot use its ID: another node has or had the same ID, or the cluster has
// evicted this node.
type DuplicateError struct {
	ID   topology.NodeID
	Addr string // address of the other node; "" if that node is no longer running
	// Kept is set if this node's ID was kept from an earlier start, in a data directory that has been part of the cluster.
	Kept    bool
	Evicted bool // the cluster evicted the node while it was unreachable
}

func (e *DuplicateError) Error() string {
	switch {
	case e.Evicted:
		return fmt.Sprintf("node %s was evicted while it was unreachable: start it again to rejoin", e.ID)
	case e.Addr == "" && e.Kept:
		return fmt.Sprintf("another node %s has been in the cluster since this data directory was last used or copied: empty it to join as a new node", e.ID)
	case e.Addr == "":
		return fmt.Sprintf("the cluster has seen a later start of node %s, which has gone: check the clock, and start this one again", e.ID)
	case e.Kept:
		return fmt.Sprintf("another node runs under the name %s at %s: if this data directory is a copy or was replaced, start with an empty one", e.ID, e.Addr)
	}
	return fmt.Sprintf("another node runs under the name %s at %s: give this one another --id", e.ID, e.Addr)
}

// ExitCode returns EX_CONFIG from sysexits.h.
func (e *DuplicateError) ExitCode() int { return 78 }

// checkForDuplicate returns an error if another node is using this node's ID, as happens when a data directory is
// copied, or if the cluster will never admit this incarnation.
//
// A roster entry for this ID at another address does not prove a duplicate: this node may have restarted at a new
// address, or may have replaced the node that was there. So the address is probed, and only a response counts. Of two
// live nodes with one ID, the one in the roster keeps running.
func (n *Node) checkForDuplicate(ctx context.Context) error {
	if addr, elsewhere := n.conflictingRosterAddr(); elsewhere && n.duplicateRespondsAt(ctx, addr) {
		if _, stillElsewhere := n.conflictingRosterAddr(); stillElsewhere {
			// A node that started with a Raft log on its disk has been part of the cluster before.
			return &DuplicateError{ID: n.self.ID, Addr: addr, Kept: !n.startedWithoutLog}
		}
	}
	// Fail if the cluster has declared this incarnation lost, or has seen a later one.
	if err := n.checkIncarnation(n.consensus.State()); err != nil {
		return err
	}
	for _, m := range n.gossip.Members() {
		// runner.Leaving is true while this node is shutting down anyway.
		if m.ID == n.self.ID && m.Boot > n.self.Boot && m.State != gossip.StateAlive && !n.runner.Leaving() {
			// A later incarnation with this ID has died. Gossip tracks only the highest boot number of each ID, so it reports this
			// node as dead too. restartAboveBoot stores that number, so that the next start uses a higher one, and returns an error
			// that makes this process exit.
			return n.restartAboveBoot(m.Boot)
		}
	}
	return nil
}

// duplicateRespondsAt reports whether another node with this node's ID responds at addr.
func (n *Node) duplicateRespondsAt(ctx context.Context, addr string) bool {
	if n.isFreeLoopbackPort(addr) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, duplicateProbeTimeout)
	defer cancel()
	// mux is the node's QUIC transport. Its Resolve method dials addr and checks the ID of the node there.
	_, err := n.mux.Resolve(ctx, addr)
	return errors.Is(err, mux.ErrSameID)
}

// isFreeLoopbackPort reports whether addr is a loopback port that no process has bound. Probing such an address would
// only run into the timeout.
func (n *Node) isFreeLoopbackPort(addr string) bool {
	addrPort, err := netip.ParseAddrPort(addr)
	if n.isSimulated() || err != nil || !addrPort.Addr().IsLoopback() {
		return false
	}
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(addrPort))
	return err == nil && conn.Close() == nil
}

// watchForDuplicate runs checkForDuplicate whenever the cluster state or the gossip membership changes, and
// periodically while the roster lists this ID at an address that does not respond. It returns the first error, or nil
// when ctx is done.
func (n *Node) watchForDuplicate(ctx context.Context) error {
	for {
		stateChanged, membersChanged := n.consensus.Changed(), n.gossip.Changed()
		if err := n.checkForDuplicate(ctx); err != nil {
			return err
		}
		var retry <-chan time.Time
		if _, elsewhere := n.conflictingRosterAddr(); elsewhere {
			retry = time.After(duplicateProbeInterval)
		}
		select {
		case <-stateChanged:
		case <-membersChanged:
		case <-retry:
		case <-n.mux.Superseded(): // Peers are connected to a later incarnation of this node, and no longer send this one the cluster state.
			return &DuplicateError{ID: n.self.ID, Addr: "another address", Kept: !n.startedWithoutLog}
		case <-ctx.Done():
			return nil
		}
	}
}

// conflictingRosterAddr returns the address that the roster has for this node's ID. ok is true if there is one and it
// differs from the node's own address.
func (n *Node) conflictingRosterAddr() (addr string, ok bool) {
	entry, inRoster := n.consensus.State().Node(n.self.ID)
	return entry.Addr, inRoster && entry.Addr != n.self.Addr
}
