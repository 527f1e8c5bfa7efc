//go:build !linux || portable

package platform

import "syscall"

// EnableICMPErrors does nothing. A connected socket reports a closed port without it, but not an unreachable host.
func EnableICMPErrors(_, _ string, _ syscall.RawConn) error { return nil }

// PathMTU is 0, for unknown: only Linux tells the MTU of a path.
func PathMTU(string) int { return 0 }

// DescribePortOwner is "", for unknown: POSIX does not tell which process has a port.
func DescribePortOwner(int) string { return "" }
