package gossip

import (
	"cmp"
	"net/netip"
	"strings"

	"weir/topology"
)

// Places returns the location of each member, a topology.Place, which consists of its zone and its machine. The
// orchestrator uses these failure domains to spread voters and shard replicas.
//
// Members with different IP addresses are on different machines, even if they are cloned VMs with the same host name.
// Members with the same public address share a machine. A private address occurs on many networks, so there the host
// names must match too, unless a member has none. A loopback address does not identify a machine, and neither does an
// address on a simulated network, so in those cases the host name decides.
func Places(members []Member, simulated bool) map[topology.NodeID]topology.Place {
	ipOf := func(m Member) string {
		addr, err := netip.ParseAddrPort(m.Addr)
		if err != nil || simulated || addr.Addr().IsLoopback() {
			return ""
		}
		return addr.Addr().String()
	}
	hostByIP := make(map[string]string)
	ipByHost := make(map[string]string)
	for _, m := range members {
		if m.State == StateAlive && m.Host != "" {
			ip := ipOf(m)
			hostByIP[ip] = cmp.Or(hostByIP[ip], m.Host)
			ipByHost[m.Host] = cmp.Or(ipByHost[m.Host], ip)
		}
	}
	places := make(map[topology.NodeID]topology.Place, len(members))
	for _, m := range members {
		ip, machine := ipOf(m), m.Host
		if machine == "" && !simulated { // A container with a published port gossips no host name.
			machine = hostByIP[ip]
		}
		// A member on a loopback address takes the IP address of another member with the same host name, if there is one.
		if ip = cmp.Or(ip, ipByHost[machine]); ip != "" {
			if !netip.MustParseAddr(ip).IsPrivate() {
				machine = cmp.Or(hostByIP[ip], machine)
			}
			// Name the machine "host/ip", or just "ip" if its host name is unknown.
			machine = strings.TrimPrefix(machine+"/"+ip, "/")
		}
		places[m.ID] = topology.Place{Zone: m.Zone, Machine: machine}
	}
	return places
}
