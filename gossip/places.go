package gossip

import (
	"cmp"
	"net/netip"
	"strings"

	"weir/topology"
)

// Pure: which members share a machine.

// Places returns where the members run.
//
// Members with one IP address share a machine, even as containers with host names of their own. Members with different addresses do not,
// even as clones with one host name. A loopback address says nothing, so there the host name decides. It also does if the network is
// simulated.
func Places(members []Member, simulated bool) map[topology.NodeID]topology.Place {
	ipOf := func(m Member) string {
		addr, err := netip.ParseAddrPort(m.Addr)
		if err != nil || simulated || addr.Addr().IsLoopback() {
			return ""
		}
		return addr.Addr().String()
	}
	hostAt := make(map[string]string)
	ipOfHost := make(map[string]string)
	for _, m := range members {
		if m.State == StateAlive && m.Host != "" {
			ip := ipOf(m)
			hostAt[ip] = cmp.Or(hostAt[ip], m.Host)
			ipOfHost[m.Host] = cmp.Or(ipOfHost[m.Host], ip)
		}
	}
	places := make(map[topology.NodeID]topology.Place, len(members))
	for _, m := range members {
		ip, machine := ipOf(m), m.Host
		if machine == "" && !simulated { // Older releases do not tell their host name.
			machine = hostAt[ip]
		}
		if ip = cmp.Or(ip, ipOfHost[machine]); ip != "" {
			machine = strings.TrimPrefix(cmp.Or(hostAt[ip], machine)+"/"+ip, "/")
		}
		places[m.ID] = topology.Place{Zone: m.Zone, Machine: machine}
	}
	return places
}
