//go:build !linux || portable

package platform

import "syscall"

// EnableICMPErrors does nothing on this system. A connected UDP socket still reports a closed port, but not an
// unreachable host.
func EnableICMPErrors(_, _ string, _ syscall.RawConn) error { return nil }

// PathMTU returns 0 for unknown, because only Linux reports the MTU of a path.
func PathMTU(string) int { return 0 }

// DescribePortOwner returns "" for unknown, because POSIX cannot identify the process that has bound a port.
func DescribePortOwner(int) string { return "" }
