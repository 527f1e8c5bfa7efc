//go:build !linux || portable

package platform

// Reserve allocates the disk space for the first bytes of a file. This system cannot.
func Reserve(string, int64) bool { return false }
