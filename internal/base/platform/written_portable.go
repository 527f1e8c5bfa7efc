//go:build !linux || portable

package platform

// BeingWritten reports whether a process of this machine has a file open for writing. This system does not tell.
func BeingWritten(string) bool { return false }
