//go:build !linux || portable

package platform

// Preallocate allocates the disk space for the first bytes of a file. This system cannot.
func Preallocate(string, int64) bool { return false }
