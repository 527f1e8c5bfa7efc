package mux

import (
	"maps"
	"net"
	"sync"
	"time"

	"weir/topology"
)

// wrongNodeLifetime is how long a node is not dialed at an address where another node has responded.
const wrongNodeLifetime = 10 * time.Second

// wrongNodeCache remembers the dials that have ended with ErrNotPeer. When a node returns under a new ID, links, gossip
// and relays keep dialing the old one, and each attempt would cost a whole handshake. The zero value is ready for use.
type wrongNodeCache struct {
	mu      sync.Mutex
	entries map[nodeAtAddr]wrongNodeEntry
}

type nodeAtAddr struct {
	id   topology.NodeID
	addr string
}

type wrongNodeEntry struct {
	err     error
	addedAt time.Time
}

func (e wrongNodeEntry) hasExpired() bool { return time.Since(e.addedAt) >= wrongNodeLifetime }

func (c *wrongNodeCache) add(id topology.NodeID, addr net.Addr, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = make(map[nodeAtAddr]wrongNodeEntry)
	}
	maps.DeleteFunc(c.entries, func(_ nodeAtAddr, e wrongNodeEntry) bool { return e.hasExpired() })
	c.entries[nodeAtAddr{id, addr.String()}] = wrongNodeEntry{err, time.Now()}
}

// knownWrongNode returns the error of a recent dial of id at addr that has reached another node, or nil. A connection
// that id has made since then overrides it.
func (m *Mux) knownWrongNode(id topology.NodeID, addr net.Addr) error {
	if _, isConnected := m.conns.observedAddr(id); isConnected {
		return nil
	}
	m.wrongNodes.mu.Lock()
	defer m.wrongNodes.mu.Unlock()
	if e := m.wrongNodes.entries[nodeAtAddr{id, addr.String()}]; !e.hasExpired() {
		return e.err
	}
	return nil
}
