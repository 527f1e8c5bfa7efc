//go:build !linux || portable

package platform

import "syscall"

// ReportErrors does nothing. A connected socket reports a closed port without it, but not an unreachable host.
func ReportErrors(_, _ string, _ syscall.RawConn) error { return nil }

// PathBytes is 0, for unknown: only Linux tells the MTU of a path.
func PathBytes(string) int { return 0 }

// PortHolder is "", for unknown: POSIX does not tell which process has a port.
func PortHolder(int) string { return "" }
