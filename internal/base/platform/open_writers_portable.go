//go:build !linux || portable

package platform

// IsOpenForWriting reports whether a process on this machine has a file open for writing. This system cannot tell, so
// the result is always false.
func IsOpenForWriting(string) bool { return false }
