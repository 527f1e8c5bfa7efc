package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"syscall"
	"time"

	"weir/internal/base/platform"
)

const (
	// startupLookupTimeout bounds the DNS lookups that a node makes while it starts.
	startupLookupTimeout = 5 * time.Second
	// defaultRouteProbeAddr is used to ask the kernel for its default route. No machine has this address (RFC 5737,
	// TEST-NET-1), so no more specific route leads to it. No packet is ever sent to it.
	defaultRouteProbeAddr = "192.0.2.1:9"
)

// bindSocket opens the node's single UDP socket, which carries both QUIC and gossip. It also returns the address that
// the node advertises to its peers.
func bindSocket(cfg Config) (net.PacketConn, string, error) {
	conn, err := listenUDP(cfg.Listen)
	if err != nil {
		return nil, "", err
	}
	addr, err := chooseAdvertiseAddr(cfg, conn.LocalAddr().(*net.UDPAddr).AddrPort())
	if err != nil {
		return nil, "", errors.Join(err, conn.Close())
	}
	return conn, addr, nil
}

// listenUDP binds the node's UDP port. If the port is in use, the error names the process that holds it.
func listenUDP(addr string) (*net.UDPConn, error) {
	addr = cmp.Or(addr, defaultPort)
	udp, err := net.ResolveUDPAddr("udp", addr)
	if err != nil {
		return nil, &usageError{fmt.Sprintf("--listen %s: expected HOST:PORT or :PORT: %v", addr, err)}
	}
	conn, err := net.ListenUDP("udp", udp)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		holder := platform.DescribePortOwner(udp.Port)
		return nil, fmt.Errorf("UDP port %d is in use%s: choose another with --listen :PORT: %w", udp.Port, holder, syscall.EADDRINUSE)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return nil, &usageError{fmt.Sprintf("--listen %s: this machine does not have that address", addr)}
	case err != nil:
		return nil, fmt.Errorf("listen on %s: %w", addr, err)
	}
	return conn, nil
}

// chooseAdvertiseAddr returns the address at which peers reach this node. In order of preference, that is:
//
//  1. the address given by --advertise;
//  2. the bound address, unless it is a wildcard;
//  3. the local address from which this machine reaches a seed, which is a node whose address --join gives;
//  4. the local address of the default route.
//
// It rejects an address that a seed could not reach, such as loopback when a seed is on another machine.
func chooseAdvertiseAddr(cfg Config, bound netip.AddrPort) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), startupLookupTimeout)
	defer cancel()
	addr, origin := bound, "--listen" // origin tells in error messages where addr came from
	switch {
	case cfg.Advertise != "":
		var err error
		if addr, err = parseAdvertise(ctx, cfg.Advertise, bound.Port()); err != nil {
			return "", err
		}
		origin = "--advertise"
	case bound.Addr().IsUnspecified():
		addr, origin = netip.AddrPortFrom(detectLocalAddr(ctx, cfg.Join), bound.Port()), "the default of --advertise,"
	}
	switch remote := firstRemoteSeed(ctx, cfg.Join); {
	case addr.Addr().IsUnspecified(), addr.Port() == 0:
		return "", &usageError{fmt.Sprintf("%s %s: other nodes cannot reach that address: give --advertise an address of this machine", origin, addr)}
	case addr.Addr().IsLoopback() && remote != "":
		return "", &usageError{fmt.Sprintf("%s %s: %s, on another machine, cannot reach that address: give --advertise an address that it reaches",
			origin, addr, remote)}
	}
	return addr.String(), nil
}

// parseAdvertise parses and resolves HOST or HOST:PORT. If text has no port, the given port is used.
func parseAdvertise(ctx context.Context, text string, port uint16) (netip.AddrPort, error) {
	host := text
	if h, p, err := net.SplitHostPort(text); err == nil {
		n, err := strconv.ParseUint(p, 10, 16)
		if err != nil || n == 0 {
			return netip.AddrPort{}, &usageError{fmt.Sprintf("--advertise %s: a port is a number from 1 to 65535", text)}
		}
		host, port = h, uint16(n)
	}
	ip, err := resolveHost(ctx, host)
	if err != nil {
		return netip.AddrPort{}, &usageError{fmt.Sprintf("--advertise %s: expected HOST or HOST:PORT: %v", text, err)}
	}
	return netip.AddrPortFrom(ip, port), nil
}

// resolveHost returns one IP address of host. It prefers IPv4, as weir's QUIC transport does when it dials.
func resolveHost(ctx context.Context, host string) (ip netip.Addr, err error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap(), nil
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip4", host)
	if err != nil {
		ips, err = net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	}
	if err != nil {
		return netip.Addr{}, err
	}
	return ips[0].Unmap(), nil // a successful lookup returns at least one address
}

// detectLocalAddr returns the source address that this machine would use for the first seed to which it has a route, or
// else that of the default route. Without a route it falls back to any non-loopback interface address, and then to
// 127.0.0.1.
//
// A seed on another machine is tried first. The seeds may include this machine's own host name, which often resolves to
// loopback. The source address would then be loopback too, which other machines cannot reach.
func detectLocalAddr(ctx context.Context, seeds []string) netip.Addr {
	if remote := firstRemoteSeed(ctx, seeds); remote != "" {
		seeds = append([]string{remote}, seeds...)
	}
	for _, target := range append(seeds[:len(seeds):len(seeds)], defaultRouteProbeAddr) {
		conn, err := new(net.Dialer).DialContext(ctx, "udp", target) // selects a route without sending anything
		if err != nil {
			continue
		}
		local := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		conn.Close()
		return local
	}
	addrs, _ := net.InterfaceAddrs() // an error leaves the list empty
	for _, a := range addrs {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Addr().IsGlobalUnicast() {
			return prefix.Addr()
		}
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1})
}

// firstRemoteSeed returns the first seed that is not on loopback, or "" if there is none. It skips host names that do
// not resolve yet.
func firstRemoteSeed(ctx context.Context, seeds []string) string {
	for _, seed := range seeds {
		host, _, err := net.SplitHostPort(seed)
		if err != nil {
			continue
		}
		if ip, err := resolveHost(ctx, host); err == nil && !ip.IsLoopback() {
			return seed
		}
	}
	return ""
}
