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
	// duplicateWait is how long another node of this name may take to answer: a handshake and a greeting at 100 ms there and
	// back. A node that has moved waits as long before it does anything.
	duplicateWait = time.Second
	// duplicateEvery is how often the other one is asked while the roster has this name at its address.
	duplicateEvery = 5 * time.Second
)

// DuplicateError says that another node has, or had, the name of this one, or that the cluster has evicted this one.
type DuplicateError struct {
	ID      topology.NodeID
	Addr    string // of the other node; "": it has gone
	Kept    bool   // the name comes from a data dir that has been in the cluster
	Evicted bool   // the cluster evicted the node while it was away
}

func (e *DuplicateError) Error() string {
	switch {
	case e.Evicted:
		return fmt.Sprintf("node %s was evicted while the cluster did not see it: start it again, and it joins anew", e.ID)
	case e.Addr == "" && e.Kept:
		return fmt.Sprintf("another node %s has been in the cluster since this data dir was last used or copied: empty it, and the node joins anew", e.ID)
	case e.Addr == "":
		return fmt.Sprintf("the cluster has seen a later start of node %s, which has gone: check the clock, and start this one again", e.ID)
	case e.Kept:
		return fmt.Sprintf("another node runs under the name %s at %s: if this data dir is a copy or was replaced, start with an empty one", e.ID, e.Addr)
	}
	return fmt.Sprintf("another node runs under the name %s at %s: give this one another --id", e.ID, e.Addr)
}

// ExitCode is EX_CONFIG of sysexits.h.
func (e *DuplicateError) ExitCode() int { return 78 }

// findDuplicate returns an error when another node has this node's name, or when the cluster will not admit this start. If the roster
// has this name at another address, a node may answer there; none does when this node itself was there and has moved, or is that node's
// successor. Of two living nodes, the one in the roster stays.
func (n *Node) findDuplicate(ctx context.Context) error {
	if addr, elsewhere := n.elsewhere(); elsewhere && n.answersAsThis(ctx, addr) {
		if _, still := n.elsewhere(); still {
			return &DuplicateError{ID: n.self.ID, Addr: addr, Kept: !n.newcomer}
		}
	}
	if err := n.outdated(n.consensus.State()); err != nil {
		return err
	}
	for _, m := range n.gossip.Members() {
		if m.ID == n.self.ID && m.Boot > n.self.Boot && m.State != gossip.StateAlive && !n.runner.Leaving() {
			return n.startAfter(m.Boot) // Gossip shows only the latest start, and so calls this node dead.
		}
	}
	return nil
}

// answersAsThis reports whether another node with this one's name answers at addr.
func (n *Node) answersAsThis(ctx context.Context, addr string) bool {
	if n.vacant(addr) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, duplicateWait)
	defer cancel()
	_, err := n.mux.Resolve(ctx, addr)
	return errors.Is(err, mux.ErrSameID)
}

// vacant reports whether addr is a port of this machine's loopback that nobody has. Then there is no need to wait for an answer.
func (n *Node) vacant(addr string) bool {
	at, err := netip.ParseAddrPort(addr)
	if n.simulated() || err != nil || !at.Addr().IsLoopback() {
		return false
	}
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
	return err == nil && conn.Close() == nil
}

// awaitDuplicate looks for one whenever the State or the members change, and again while none answers.
func (n *Node) awaitDuplicate(ctx context.Context) error {
	for {
		changed, stirred := n.consensus.Changed(), n.gossip.Changed()
		if err := n.findDuplicate(ctx); err != nil {
			return err
		}
		var again <-chan time.Time
		if _, elsewhere := n.elsewhere(); elsewhere {
			again = time.After(duplicateEvery)
		}
		select {
		case <-changed:
		case <-stirred:
		case <-again:
		case <-n.mux.Superseded(): // No peer tells this node the State any more.
			return &DuplicateError{ID: n.self.ID, Addr: "another address", Kept: !n.newcomer}
		case <-ctx.Done():
			return nil
		}
	}
}

// elsewhere reports whether the roster has this node at another address than its own.
func (n *Node) elsewhere() (addr string, ok bool) {
	known, in := n.consensus.State().Node(n.self.ID)
	return known.Addr, in && known.Addr != n.self.Addr
}
