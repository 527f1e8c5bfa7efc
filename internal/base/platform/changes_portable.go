//go:build !linux || portable

package platform

// FileWatcher tells which files and directories have changed. On this system it watches nothing, so the caller polls.
type FileWatcher struct{}

// NewFileWatcher returns one.
func NewFileWatcher() *FileWatcher { return new(FileWatcher) }

// WatchFile returns 0: the file is not watched.
func (*FileWatcher) WatchFile(string) int { return 0 }

// WatchDir reports that the directory is not watched.
func (*FileWatcher) WatchDir(string) int { return 0 }

// Unwatch has nothing to do.
func (*FileWatcher) Unwatch(int) {}

// Drain names no watch.
func (*FileWatcher) Drain(func(watch int)) (complete bool) { return true }

// Close has nothing to do.
func (*FileWatcher) Close() {}
