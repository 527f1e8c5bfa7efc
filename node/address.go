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
	// lookUpWait is how long a name may take to resolve while a node starts.
	lookUpWait = 5 * time.Second
	// outside is an address that no machine has (RFC 5737, TEST-NET-1), so the way there is the default route. No packet is
	// sent to it.
	outside = "192.0.2.1:9"
)

// bind opens the node's socket and finds the address to tell others.
func bind(cfg Config) (net.PacketConn, string, error) {
	conn, err := listen(cfg.Listen)
	if err != nil {
		return nil, "", err
	}
	addr, err := advertised(cfg, conn.LocalAddr().(*net.UDPAddr).AddrPort())
	if err != nil {
		return nil, "", errors.Join(err, conn.Close())
	}
	return conn, addr, nil
}

// listen binds the node's UDP port. Its error names the process that has the port.
func listen(addr string) (*net.UDPConn, error) {
	addr = cmp.Or(addr, defaultPort)
	udp, err := net.ResolveUDPAddr("udp", addr)
	if err != nil {
		return nil, &usageError{fmt.Sprintf("--listen %s: want HOST:PORT or :PORT: %v", addr, err)}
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

// advertised is the address at which others reach this node: that of --advertise, else the one bound, else the one from which
// this machine reaches the first seed, else that of the default route. An address that a seed cannot reach is refused.
func advertised(cfg Config, bound netip.AddrPort) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), lookUpWait)
	defer cancel()
	addr, flag := bound, "--listen"
	switch {
	case cfg.Advertise != "":
		var err error
		if addr, err = parseAdvertise(ctx, cfg.Advertise, bound.Port()); err != nil {
			return "", err
		}
		flag = "--advertise"
	case bound.Addr().IsUnspecified():
		addr, flag = netip.AddrPortFrom(ownAddr(ctx, cfg.Join), bound.Port()), "the default of --advertise,"
	}
	switch remote := firstRemote(ctx, cfg.Join); {
	case addr.Addr().IsUnspecified(), addr.Port() == 0:
		return "", &usageError{fmt.Sprintf("%s %s: others cannot send there: give --advertise an address of this machine", flag, addr)}
	case addr.Addr().IsLoopback() && remote != "":
		return "", &usageError{fmt.Sprintf("%s %s: %s, on another machine, cannot send there: give --advertise an address that it reaches", flag, addr, remote)}
	}
	return addr.String(), nil
}

// parseAdvertise reads HOST or HOST:PORT; port is the default.
func parseAdvertise(ctx context.Context, text string, port uint16) (netip.AddrPort, error) {
	host := text
	if h, p, err := net.SplitHostPort(text); err == nil {
		n, err := strconv.ParseUint(p, 10, 16)
		if err != nil || n == 0 {
			return netip.AddrPort{}, &usageError{fmt.Sprintf("--advertise %s: a port is a number from 1 to 65535", text)}
		}
		host, port = h, uint16(n)
	}
	ip, err := resolve(ctx, host)
	if err != nil {
		return netip.AddrPort{}, &usageError{fmt.Sprintf("--advertise %s: want HOST or HOST:PORT: %v", text, err)}
	}
	return netip.AddrPortFrom(ip, port), nil
}

// resolve returns an address of a host, IPv4 first, as the mux does when it dials.
func resolve(ctx context.Context, host string) (ip netip.Addr, err error) {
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
	return ips[0].Unmap(), nil // a lookup without an error has one
}

// ownAddr is the address from which this machine reaches the first seed that has a route, else any address of this machine
// that is not loopback, else 127.0.0.1. A seed on another machine comes first, since this machine's own name may stand for loopback.
func ownAddr(ctx context.Context, seeds []string) netip.Addr {
	if remote := firstRemote(ctx, seeds); remote != "" {
		seeds = append([]string{remote}, seeds...)
	}
	for _, to := range append(seeds[:len(seeds):len(seeds)], outside) {
		conn, err := new(net.Dialer).DialContext(ctx, "udp", to) // finds the route, and sends nothing
		if err != nil {
			continue
		}
		own := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		conn.Close()
		return own
	}
	addrs, _ := net.InterfaceAddrs() // after an error there are none
	for _, a := range addrs {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Addr().IsGlobalUnicast() {
			return prefix.Addr()
		}
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1})
}

// firstRemote is the first seed that is not on loopback, "" if there is none. It passes over names that do not resolve yet.
func firstRemote(ctx context.Context, seeds []string) string {
	for _, seed := range seeds {
		host, _, err := net.SplitHostPort(seed)
		if err != nil {
			continue
		}
		if ip, err := resolve(ctx, host); err == nil && !ip.IsLoopback() {
			return seed
		}
	}
	return ""
}
