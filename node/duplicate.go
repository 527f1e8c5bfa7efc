package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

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

// DuplicateError says that another node has, or had, the name of this one.
type DuplicateError struct {
	ID      topology.NodeID
	Addr    string // of the other node; "": it has left
	Kept    bool   // the name comes from a data dir
	Evicted bool   // the cluster evicted the node while it was away
}

func (e *DuplicateError) Error() string {
	switch {
	case e.Evicted && e.Kept:
		return fmt.Sprintf("node %s was evicted while the cluster did not see it: start it again, and it joins anew", e.ID)
	case e.Addr == "" && e.Kept:
		return fmt.Sprintf("node %s has left the cluster since this data dir was copied: remove it, and the node starts anew under another name", e.ID)
	case e.Addr == "":
		return fmt.Sprintf("a node %s has left the cluster, and this one cannot be told from it: start it with --data-dir, or with another --id", e.ID)
	case e.Kept:
		return fmt.Sprintf("another node runs with a copy of this data dir at %s: start this one with a directory of its own", e.Addr)
	}
	return fmt.Sprintf("another node runs under the name %s at %s: give this one another --id", e.ID, e.Addr)
}

// ExitCode is EX_CONFIG of sysexits.h.
func (e *DuplicateError) ExitCode() int { return 78 }

// findDuplicate returns an error when another node has, or had, this node's name. The log admits a node that left only with a
// new boot number, and a node without a data dir has but one. If the roster has this name at another address, a node may
// answer there; none does when this node itself was there and has moved. Of two nodes with one data dir, the one in the
// roster stays.
func (n *Node) findDuplicate(ctx context.Context) error {
	if s := n.consensus.State(); s.HasLeft(n.self.ID, n.self.Boot) && !n.runner.Leaving() {
		return &DuplicateError{ID: n.self.ID, Kept: n.cfg.DataDir != "", Evicted: s.GaveUp(n.self.ID)}
	}
	addr, elsewhere := n.elsewhere()
	if !elsewhere || n.vacant(addr) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, duplicateWait)
	defer cancel()
	_, err := n.mux.Resolve(ctx, addr)
	if _, still := n.elsewhere(); still && errors.Is(err, mux.ErrSameID) {
		return &DuplicateError{ID: n.self.ID, Addr: addr, Kept: n.cfg.DataDir != ""}
	}
	return nil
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

// awaitDuplicate looks for one whenever the State changes, and again while none answers.
func (n *Node) awaitDuplicate(ctx context.Context) error {
	for {
		changed := n.consensus.Changed()
		if err := n.findDuplicate(ctx); err != nil {
			return err
		}
		var again <-chan time.Time
		if _, elsewhere := n.elsewhere(); elsewhere {
			again = time.After(duplicateEvery)
		}
		select {
		case <-changed:
		case <-again:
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
