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

// CopyACL gives the file at path the POSIX access control list of the one at model, if that has one and the file system allows it.
func CopyACL(path, model string) {
	const attribute = "system.posix_acl_access"
	if size, err := unix.Getxattr(model, attribute, nil); err == nil {
		acl := make([]byte, size)
		if size, err = unix.Getxattr(model, attribute, acl); err == nil {
			_ = unix.Setxattr(path, attribute, acl[:size], 0)
		}
	}
}
