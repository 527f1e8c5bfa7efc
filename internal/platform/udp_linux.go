//go:build linux && !portable

package platform

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// ReportErrors has a socket report unreachable addresses as errors (IP_RECVERR, ip(7)).
func ReportErrors(network, _ string, raw syscall.RawConn) error {
	level, option := syscall.IPPROTO_IP, syscall.IP_RECVERR
	if network == "udp6" {
		level, option = syscall.IPPROTO_IPV6, syscall.IPV6_RECVERR
	}
	var refused error
	err := raw.Control(func(fd uintptr) { refused = syscall.SetsockoptInt(int(fd), level, option, 1) })
	return errors.Join(err, refused)
}

// PathBytes is the size of the longest packet that the kernel expects to reach an address, in bytes; 0: unknown.
func PathBytes(addr string) int {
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

// PortHolder names the process that has a UDP port, as " by pid 42 (name)"; "" if this user may not know.
func PortHolder(port int) string {
	for _, table := range []string{"/proc/net/udp", "/proc/net/udp6"} {
		for _, inode := range socketsAt(table, port) {
			fds, err := filepath.Glob("/proc/[0-9]*/fd/*")
			if err != nil {
				return ""
			}
			for _, fd := range fds {
				if to, err := os.Readlink(fd); err != nil || to != "socket:["+inode+"]" {
					continue
				}
				pid := strings.Split(fd, "/")[2]
				name, _ := os.ReadFile("/proc/" + pid + "/comm")
				return fmt.Sprintf(" by pid %s (%s)", pid, strings.TrimSpace(string(name)))
			}
		}
	}
	return ""
}

// socketsAt lists the inodes of the sockets on a local port. Of each line, field 2 is ADDRESS:PORT in hex and field 10 the
// inode (proc(5)).
func socketsAt(table string, port int) (inodes []string) {
	f, err := os.Open(table)
	if err != nil {
		return nil
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if fields := strings.Fields(lines.Text()); len(fields) > 9 && strings.HasSuffix(fields[1], fmt.Sprintf(":%04X", port)) {
			inodes = append(inodes, fields[9])
		}
	}
	return inodes
}
