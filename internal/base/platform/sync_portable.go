//go:build !linux || portable

package platform

import "errors"

// SyncFileSystem returns errors.ErrUnsupported: only Linux can wait for one file system.
func SyncFileSystem(string) error { return errors.ErrUnsupported }
