package gossip

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/hashicorp/memberlist"

	"weir/topology"
)

// nameOf returns memberlist's name for one start of a node. memberlist refuses a known name at another address until the old one is dead.
// If the name were only the ID, the old one would never be dead, because the new start answers the pings over streams.
func nameOf(id topology.NodeID, boot uint64) string { return fmt.Sprintf("%s@%d", id, boot) }

func idOf(name string) topology.NodeID {
	id, _, _ := strings.Cut(name, "@")
	return topology.NodeID(id)
}

// delegate has the methods that memberlist calls. They must not block, because memberlist often holds its lock.
type delegate struct{ g *Gossip }

// NodeMeta returns the meta of this node.
func (d *delegate) NodeMeta(int) []byte {
	d.g.mu.Lock()
	m := meta{d.g.self, d.g.leaving}
	d.g.mu.Unlock()
	b, err := m.encode()
	if err != nil {
		panic(err) // New has checked it, and fields of variable size do not change
	}
	return b
}

// NotifyAlive refuses members with bad meta or of another log.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	id := idOf(n.Name)
	if id == "" || len(id) > idBytesMax || strings.Contains(n.Name, "/") {
		return fmt.Errorf("its id is not 1 to %d bytes without a slash", idBytesMax)
	}
	m, err := decodeMeta(n.Meta)
	if err != nil {
		return err
	}
	if n.Name != nameOf(id, m.Boot) {
		return fmt.Errorf("its name %.80q is not that of its start %d", n.Name, m.Boot)
	}
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	if own := d.g.self.LogID; own != 0 && m.LogID != 0 && m.LogID != own {
		return fmt.Errorf("it belongs to another cluster of the same secret: log %x, ours is %x", m.LogID, own)
	}
	if _, known := d.g.members[id]; !known && len(d.g.members) >= membersMax {
		return fmt.Errorf("there are %d members, the most we keep", membersMax)
	}
	return nil
}

func (d *delegate) NotifyJoin(n *memberlist.Node)   { d.note(n, StateAlive) }
func (d *delegate) NotifyUpdate(n *memberlist.Node) { d.note(n, StateAlive) }
func (d *delegate) NotifyLeave(n *memberlist.Node)  { d.note(n, StateDead) }

func (d *delegate) note(n *memberlist.Node, s State) {
	m, err := decodeMeta(n.Meta)
	if err != nil {
		return // NotifyAlive refuses such members
	}
	if s == StateDead && m.leaving {
		s = StateLeft
	}
	m.ID = idOf(n.Name)
	m.Addr = net.JoinHostPort(n.Addr.String(), strconv.Itoa(int(n.Port)))
	m.State = s
	d.g.set(m.Member)
}

// The other methods do nothing, because only membership is gossiped.
func (d *delegate) NotifyMsg([]byte)                {}
func (d *delegate) GetBroadcasts(int, int) [][]byte { return nil }
