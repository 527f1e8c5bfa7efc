//go:build !linux || portable

package platform

// DefaultACL returns "", because only Linux shows POSIX access control lists as extended attributes.
func DefaultACL(string) string { return "" }

// CopyACL does nothing, for the same reason.
func CopyACL(path, model string) {}
