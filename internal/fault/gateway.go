package fault

import (
	"net"
	"net/netip"
	"slices"
	"time"
)

// flowTimeout is how long a gateway remembers a flow after its last outgoing packet. The value is Linux's default for
// nf_conntrack_udp_timeout. Incoming packets do not extend it, which RFC 4787 allows.
const flowTimeout = 30 * time.Second

// A gateway is a stateful firewall in front of one node. It admits a packet only as a reply: from an address to which
// the node has sent within flowTimeout.
//
// A gateway that translates is a symmetric NAT. Each flow gets a new public address, so an address that one peer has
// observed is of no use to another. The node's own address is unreachable.
//
// Network.mu protects all gateways and their flows.
type gateway struct {
	translates bool
	flows      map[flowKey]*flow
}

// flowKey identifies a flow by the node's own address and that of its peer.
type flowKey struct{ local, remote netip.AddrPort }

// flow is one entry in a gateway's connection table.
type flow struct {
	public     *net.UDPAddr // the sender's address as the peer sees it
	lastSentAt time.Duration
}

func (f *flow) isOpenAt(now time.Duration) bool { return f != nil && now-f.lastSentAt < flowTimeout }

// Firewall puts the named node behind a firewall that admits only replies, until remove is called. The firewall outlives
// restarts of the node. Of several firewalls and NATs for one node, only the oldest applies.
func (n *Network) Firewall(name string) (remove func()) { return n.addGateway(name, false) }

// NAT is like Firewall, but also gives the node a different public address for each peer. A mapping expires 30 s after
// its last outgoing packet.
func (n *Network) NAT(name string) (remove func()) { return n.addGateway(name, true) }

func (n *Network) addGateway(name string, translates bool) (remove func()) {
	added := &gateway{translates: translates, flows: make(map[flowKey]*flow)}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.gateways[name] = append(n.gateways[name], added)
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.gateways[name] = slices.DeleteFunc(n.gateways[name], func(g *gateway) bool { return g == added })
	}
}

// trackOutgoing opens or extends the flow of an outgoing packet, if its sender has a gateway, and returns the source
// address that the receiver sees. The caller must hold n.mu.
func (n *Network) trackOutgoing(from *Port, remote netip.AddrPort) *net.UDPAddr {
	if len(n.gateways[from.name]) == 0 {
		return from.addr
	}
	g, key, now := n.gateways[from.name][0], flowKey{from.addrPort, remote}, n.Now()
	f := g.flows[key]
	if !f.isOpenAt(now) {
		f = &flow{public: from.addr}
		if g.translates {
			f.public = n.newPublicAddr(from.addrPort)
		}
		g.flows[key] = f
	}
	f.lastSentAt = now
	return f.public
}

// newPublicAddr maps an unused address in 198.18.0.0/16 to a private one. All NATs share that pool, as the customers of
// one carrier do, so unrelated nodes appear to have the same IP address. The caller must hold n.mu.
func (n *Network) newPublicAddr(private netip.AddrPort) *net.UDPAddr {
	const firstPort, portsPerIP = 1 << 15, 1 << 15
	host, port := 1+len(n.privateAddrs)/portsPerIP, firstPort+len(n.privateAddrs)%portsPerIP
	public := netip.AddrPortFrom(netip.AddrFrom4([4]byte{198, 18, byte(host >> 8), byte(host)}), uint16(port))
	n.privateAddrs[public] = private
	return net.UDPAddrFromAddrPort(public)
}

// portAt returns the port that has the given address, or had it assigned by a NAT. The caller must hold n.mu.
func (n *Network) portAt(addr netip.AddrPort) *Port {
	if private, isTranslated := n.privateAddrs[addr]; isTranslated {
		addr = private
	}
	return n.ports[addr]
}

// admits reports whether an arriving packet passes the gateway of its destination. The caller must hold n.mu.
func (n *Network) admits(to *Port, p *packet) bool {
	if len(n.gateways[to.name]) == 0 {
		return p.destination == to.addrPort // Public addresses end with their NAT.
	}
	f := n.gateways[to.name][0].flows[flowKey{to.addrPort, p.source.AddrPort()}]
	return f.isOpenAt(n.Now()) && f.public.AddrPort() == p.destination
}
