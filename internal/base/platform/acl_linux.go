//go:build linux && !portable

package platform

import "golang.org/x/sys/unix"

// DefaultACL returns the encoded POSIX access control list that new files in dir inherit, or "" if there is none.
func DefaultACL(dir string) string {
	const attribute = "system.posix_acl_default"
	size, err := unix.Getxattr(dir, attribute, nil)
	if err != nil {
		return ""
	}
	acl := make([]byte, size)
	_, _ = unix.Getxattr(dir, attribute, acl) // If the list has just changed, the zeros still show that there is one.
	return string(acl)
}
