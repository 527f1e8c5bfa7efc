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

// EnableICMPErrors has a socket report unreachable addresses as errors (IP_RECVERR, ip(7)).
func EnableICMPErrors(network, _ string, raw syscall.RawConn) error {
	level, option := syscall.IPPROTO_IP, syscall.IP_RECVERR
	if network == "udp6" {
		level, option = syscall.IPPROTO_IPV6, syscall.IPV6_RECVERR
	}
	var refused error
	err := raw.Control(func(fd uintptr) { refused = syscall.SetsockoptInt(int(fd), level, option, 1) })
	return errors.Join(err, refused)
}

// PathMTU is the size of the longest packet that the kernel expects to reach an address, in bytes; 0: unknown.
func PathMTU(addr string) int {
	conn, err := net.Dial("udp", addr) // sends nothing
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

// DescribePortOwner names the process that has a UDP port, as " by pid 42 (name)"; "" if this user may not know.
func DescribePortOwner(port int) string {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return ""
	}
	v4, _ := fs.NetUDP() // what cannot be read names nobody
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
