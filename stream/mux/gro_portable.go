//go:build !linux || portable

package mux

import "net"

// enableGRO returns conn unchanged, because UDP generic receive offload (GRO) is available only on Linux.
func enableGRO(conn net.PacketConn, _ func(b []byte, from net.Addr)) net.PacketConn { return conn }
