//go:build !linux || portable

package platform

import "os"

// IsOpenForWriting reports whether a process on this machine has a file open for writing. This system cannot tell, so
// the result is always false.
func IsOpenForWriting(string) bool { return false }

// BlockWriters always reports false, because only Linux has file leases.
func BlockWriters(*os.File) bool { return false }

// HasBlockedWriter always reports false.
func HasBlockedWriter(*os.File) bool { return false }

// UnblockWriters does nothing.
func UnblockWriters(*os.File) {}
