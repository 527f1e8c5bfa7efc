//go:build !linux || portable

package platform

// IsOpenForWriting reports whether a process of this machine has a file open for writing. This system does not tell.
func IsOpenForWriting(string) bool { return false }
