//go:build !linux || portable

package platform

// Preallocate returns false, because this system cannot reserve disk space for a file.
func Preallocate(string, int64) bool { return false }
