//go:build !linux || portable

package platform

// Changes tells which files and directories have changed. On this system it watches nothing, so the caller polls.
type Changes struct{}

// NewChanges returns one.
func NewChanges() *Changes { return new(Changes) }

// WatchFile returns 0: the file is not watched.
func (*Changes) WatchFile(string) int { return 0 }

// WatchDir reports that the directory is not watched.
func (*Changes) WatchDir(string) int { return 0 }

// Forget has nothing to do.
func (*Changes) Forget(int) {}

// Drain names no watch.
func (*Changes) Drain(func(watch int)) (complete bool) { return true }

// Close has nothing to do.
func (*Changes) Close() {}
