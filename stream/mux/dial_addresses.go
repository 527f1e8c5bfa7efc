package mux

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/quic-go/quic-go"
)

const (
	// maxDialAddresses is how many addresses of one host name a dial tries. If there are more, it tries a random
	// sample.
	maxDialAddresses = 16
	// nextAddressDelay is how long a dial waits for one address before it also tries the next (RFC 8305, section 5).
	nextAddressDelay = 250 * time.Millisecond
)

// resolveAddresses resolves host:port to the addresses to try, with IPv4 first.
func resolveAddresses(ctx context.Context, addr string) ([]*net.UDPAddr, error) {
	if ap, err := netip.ParseAddrPort(addr); err == nil {
		return []*net.UDPAddr{net.UDPAddrFromAddrPort(ap)}, nil
	}
	host, service, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("%q is not host:port: %w", addr, err)
	}
	port, err := net.DefaultResolver.LookupPort(ctx, "udp", service)
	if err != nil {
		return nil, err
	}
	if host == "" {
		return nil, fmt.Errorf("%q names no host", addr)
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	return orderAddresses(ips, uint16(port)), nil
}

// orderAddresses returns up to maxDialAddresses of the addresses, in the order in which to try them: IPv4 before
// IPv6, and without adjacent duplicates.
func orderAddresses(ips []netip.Addr, port uint16) (addrs []*net.UDPAddr) {
	ips = slices.Clone(ips)
	if len(ips) > maxDialAddresses { // shuffle, so that repeated dials eventually try every address
		rand.Shuffle(len(ips), func(i, j int) { ips[i], ips[j] = ips[j], ips[i] })
	}
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	slices.SortStableFunc(ips, func(a, b netip.Addr) int { return a.BitLen() - b.BitLen() })
	ips = slices.Compact(ips)
	for _, ip := range ips[:min(len(ips), maxDialAddresses)] {
		addrs = append(addrs, net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip, port)))
	}
	return addrs
}

// handshakeResult is the outcome of the QUIC handshake with one address.
type handshakeResult struct {
	addr     net.Addr
	quicConn *quic.Conn
	err      error
}

// dialAny connects by the first path on which the target node responds. pathSelector supplies the paths, which include
// addrs. Some may be unreachable or lead to other nodes. As in Happy Eyeballs (RFC 8305), dialAny starts the next
// attempt when one fails or after nextAddressDelay, and leaves the earlier attempts running.
func (m *Mux) dialAny(ctx context.Context, target dialTarget, addrs []*net.UDPAddr) (*peerConn, error) {
	handshakeCtx, cancel := context.WithCancel(ctx)
	results := make(chan handshakeResult) // each attempt sends exactly once, and every result is received
	running := 0
	defer func() {
		cancel()
		for range running { // close the connections of attempts that finish too late
			if result := <-results; result.quicConn != nil {
				// codeRetired is the QUIC error code for a connection that is no longer needed.
				_ = result.quicConn.CloseWithError(codeRetired, "another address of the name answered first")
			}
		}
	}()
	paths := pathSelector{m: m, target: target, given: addrs, startedAt: time.Now()}
	var failures []error
	for ctx.Err() == nil {
		delay := pathPollInterval
		if addr := paths.next(); addr != nil {
			running, delay = running+1, nextAddressDelay
			m.group.Go(func() { // exits when the handshake ends, after at most handshakeTimeout
				q, err := m.dialQUIC(handshakeCtx, target, addr)
				results <- handshakeResult{addr, q, err}
			})
		} else if running == 0 && !paths.expectsRoute() {
			break
		}
		select {
		case <-ctx.Done():
		case <-time.After(delay):
		case result := <-results:
			running--
			c, err := m.completeDial(ctx, result, target) // exchanges weir's own greeting with the peer, and registers the connection
			if err == nil || target.id != "" && rejectsAnyPath(err) {
				return c, err
			}
			if len(addrs) > 1 {
				err = fmt.Errorf("%s: %w", result.addr, err)
			}
			failures = append(failures, err)
		}
	}
	if len(failures) == 0 {
		return nil, ErrNoAnswer
	}
	return nil, mostInformativeError(failures)
}

// mostInformativeError selects the failure to report. An error response from a node ranks above a timeout. Having dialed
// our own address ranks lowest: one host name may resolve to all nodes of the cluster, including this one, so that
// failure is expected and explains nothing.
func mostInformativeError(failures []error) error {
	weight := func(err error) int {
		switch {
		case errors.Is(err, errDialedSelf):
			return 0
		case errors.Is(err, ErrNoAnswer): // a timeout
			return 1
		}
		return 2
	}
	return slices.MaxFunc(failures, func(a, b error) int { return weight(a) - weight(b) })
}
