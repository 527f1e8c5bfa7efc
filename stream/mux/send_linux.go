//go:build linux && !portable

package mux

import (
	"net"

	"golang.org/x/sys/unix"
)

// WriteMsgUDP sends packets without taking the write lock that package net has for each socket. quic-go calls it for
// all connections, and for raw packets.
//
// On a busy machine, a goroutine often loses its processor during a system call, and then waits behind all runnable
// goroutines. If it held the lock, no connection of the node could send in the meantime. The lock is also unfair, so
// heartbeats could wait behind data for seconds. Datagrams need no lock, because the kernel sends each one atomically.
func (c *groConn) WriteMsgUDP(b, oob []byte, addr *net.UDPAddr) (n, oobn int, err error) {
	sent := false
	_ = c.rawConn.Control(func(fd uintptr) {
		var control [maxControlBytes]byte
		sent = trySend(int(fd), b, c.withPinnedSource(control[:], oob, addr), addr)
	})
	if sent {
		return len(b), len(oob), nil
	}
	// Package net waits for space in the send buffer, resolves IPv6 zones, and returns the errors that quic-go expects.
	return c.UDPConn.WriteMsgUDP(b, oob, addr)
}

// trySend makes one non-blocking attempt to send, and reports whether it succeeded.
func trySend(fd int, b, oob []byte, addr *net.UDPAddr) bool {
	switch ip := addr.AddrPort().Addr().Unmap(); {
	case ip.Is4(): // Linux accepts an IPv4 address on a dual-stack socket too.
		return unix.Sendmsg(fd, b, oob, &unix.SockaddrInet4{Port: addr.Port, Addr: ip.As4()}, 0) == nil
	case ip.Is6() && addr.Zone == "":
		return unix.Sendmsg(fd, b, oob, &unix.SockaddrInet6{Port: addr.Port, Addr: ip.As16()}, 0) == nil
	}
	return false
}
