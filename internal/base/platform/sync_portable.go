//go:build !linux || portable

package platform

import "errors"

// SyncFileSystem returns errors.ErrUnsupported, because only Linux can sync a single file system and wait for it.
func SyncFileSystem(string) error { return errors.ErrUnsupported }
