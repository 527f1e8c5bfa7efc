package gossip

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/hashicorp/memberlist"

	"weir/topology"
)

// memberlistName returns the name under which memberlist knows one incarnation of a node: "id@boot".
//
// The ID alone would not work for a node that restarts at a new address. memberlist rejects a known name at a new
// address until it has declared the old member dead, and that would never happen: its fallback pings use streams, which
// reach a node by ID instead of by address, so the new incarnation would respond to them.
func memberlistName(id topology.NodeID, boot uint64) string { return fmt.Sprintf("%s@%d", id, boot) }

func nodeIDFromName(name string) topology.NodeID {
	id, _, _ := strings.Cut(name, "@")
	return topology.NodeID(id)
}

// memberlistDelegate implements the callbacks through which hashicorp/memberlist fetches this node's metadata and
// reports membership events. The callbacks must not block, because memberlist often holds its lock while it calls them.
type memberlistDelegate struct{ g *Gossip }

// NodeMeta returns the encoded metadata of this node.
func (d *memberlistDelegate) NodeMeta(int) []byte {
	d.g.mu.Lock()
	m := memberMeta{d.g.self, d.g.leaving}
	d.g.mu.Unlock()
	b, err := m.encode()
	if err != nil {
		panic(err) // The constructor New has checked that the metadata fits memberlist's size limit, and its size never changes.
	}
	return b
}

// NotifyAlive decides whether memberlist accepts a member. It rejects one that has invalid metadata, belongs to another
// cluster, runs too old a release, or would exceed maxMembers. The LogID in the metadata identifies a cluster's Raft log,
// and is 0 if the member has none yet.
func (d *memberlistDelegate) NotifyAlive(n *memberlist.Node) error {
	id := nodeIDFromName(n.Name)
	if id == "" || len(id) > maxIDBytes || strings.Contains(n.Name, "/") {
		return fmt.Errorf("its id is not 1 to %d bytes without a slash", maxIDBytes)
	}
	m, err := decodeMeta(n.Meta)
	if err != nil {
		return err
	}
	if n.Name != memberlistName(id, m.Boot) {
		return fmt.Errorf("its name %.80q is not that of its start %d", n.Name, m.Boot)
	}
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	if own := d.g.self.LogID; own != 0 && m.LogID != 0 && m.LogID != own {
		return fmt.Errorf("it belongs to another cluster of the same secret: log %x, ours is %x", m.LogID, own)
	}
	if isTooOld(m.Version) {
		return d.g.rejectOldReleaseLocked(n.Name)
	}
	if _, known := d.g.members[id]; !known && len(d.g.members) >= maxMembers {
		return fmt.Errorf("there are %d members, the most we keep", maxMembers)
	}
	return nil
}

func (d *memberlistDelegate) NotifyJoin(n *memberlist.Node)   { d.recordMember(n, StateAlive) }
func (d *memberlistDelegate) NotifyUpdate(n *memberlist.Node) { d.recordMember(n, StateAlive) }
func (d *memberlistDelegate) NotifyLeave(n *memberlist.Node)  { d.recordMember(n, StateDead) }

// recordMember stores the new state of a member. memberlist reports a graceful leave in the same way as a death. To tell
// the two apart, a node sets the flag leaving in its metadata before it leaves.
func (d *memberlistDelegate) recordMember(n *memberlist.Node, s State) {
	m, err := decodeMeta(n.Meta)
	if err != nil {
		return // NotifyAlive rejects such members.
	}
	if s == StateDead && m.leaving {
		s = StateLeft
	}
	m.ID = nodeIDFromName(n.Name)
	m.Addr = net.JoinHostPort(n.Addr.String(), strconv.Itoa(int(n.Port)))
	m.State = s
	d.g.updateMember(m.Member)
}

// NotifyMsg and GetBroadcasts do nothing, because only membership is gossiped.
func (d *memberlistDelegate) NotifyMsg([]byte)                {}
func (d *memberlistDelegate) GetBroadcasts(int, int) [][]byte { return nil }
