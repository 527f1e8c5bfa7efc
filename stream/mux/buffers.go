package mux

import (
	"net"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// socketBytes is the receive buffer that quic-go asks for.
const socketBytes = 7 << 20

// silenceQUIC keeps quic-go from printing on stderr that it got smaller socket buffers than it asked for. It has no other switch.
var silenceQUIC = sync.OnceFunc(func() { _ = os.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true") })

// adviseBuffers logs a small receive buffer, where other machines can reach the socket.
func (m *Mux) adviseBuffers() {
	udp, ok := m.cfg.Conn.(*net.UDPConn)
	if !ok || udp.LocalAddr().(*net.UDPAddr).IP.IsLoopback() {
		return
	}
	raw, err := udp.SyscallConn()
	if err != nil {
		return // the socket is closed, which Run reports
	}
	_ = raw.Control(func(fd uintptr) {
		if size, err := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF); err == nil && size < socketBytes {
			m.cfg.Log.Info("the UDP buffer is small for a fast network: raise the sysctls net.core.rmem_max and net.core.wmem_max to 7500000", "bytes", size)
		}
	})
}
