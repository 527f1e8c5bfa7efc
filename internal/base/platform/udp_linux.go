//go:build linux && !portable

package platform

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"

	"github.com/prometheus/procfs"
)

// EnableICMPErrors makes a UDP socket report unreachable destinations as errors (see IP_RECVERR in ip(7)). It has the
// signature of net.Dialer.Control.
func EnableICMPErrors(network, _ string, raw syscall.RawConn) error {
	level, option := syscall.IPPROTO_IP, syscall.IP_RECVERR
	if network == "udp6" {
		level, option = syscall.IPPROTO_IPV6, syscall.IPV6_RECVERR
	}
	var sockoptErr error
	err := raw.Control(func(fd uintptr) { sockoptErr = syscall.SetsockoptInt(int(fd), level, option, 1) })
	return errors.Join(err, sockoptErr)
}

// PathMTU returns the size in bytes of the largest packet that the kernel expects to reach addr, or 0 if it is unknown.
func PathMTU(addr string) int {
	conn, err := net.Dial("udp", addr) // Connecting a UDP socket sends nothing.
	if err != nil {
		return 0
	}
	defer conn.Close()
	udp := conn.(*net.UDPConn)
	raw, err := udp.SyscallConn()
	if err != nil {
		return 0
	}
	level, option := syscall.IPPROTO_IP, syscall.IP_MTU
	if udp.RemoteAddr().(*net.UDPAddr).IP.To4() == nil {
		level, option = syscall.IPPROTO_IPV6, syscall.IPV6_MTU
	}
	size := 0
	_ = raw.Control(func(fd uintptr) { size, _ = syscall.GetsockoptInt(int(fd), level, option) })
	return size
}

// DescribePortOwner identifies the process that has bound a UDP port, as a phrase for an error message:
// " by pid 42 (name)". It returns "" if the process is not visible to this user.
func DescribePortOwner(port int) string {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return ""
	}
	// Read the kernel's lists of UDP sockets in /proc/net. A list that cannot be read simply yields no match.
	v4, _ := fs.NetUDP()
	v6, _ := fs.NetUDP6()
	processes, _ := fs.AllProcs()
	for _, socket := range append(v4, v6...) {
		if socket.LocalPort != uint64(port) {
			continue
		}
		for _, p := range processes {
			if files, _ := p.FileDescriptorTargets(); slices.Contains(files, fmt.Sprintf("socket:[%d]", socket.Inode)) {
				name, _ := p.Comm()
				return fmt.Sprintf(" by pid %d (%s)", p.PID, name)
			}
		}
	}
	return ""
}
