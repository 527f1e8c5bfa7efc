//go:build !linux || portable

package platform

// FileWatcher reports which files and directories have changed. This portable version cannot watch anything, so the
// caller has to poll.
type FileWatcher struct{}

// NewFileWatcher returns a FileWatcher.
func NewFileWatcher() *FileWatcher { return new(FileWatcher) }

// WatchFile returns 0, which means that the file is not watched.
func (*FileWatcher) WatchFile(string) int { return 0 }

// WatchDir returns 0, which means that the directory is not watched.
func (*FileWatcher) WatchDir(string) int { return 0 }

// Unwatch does nothing.
func (*FileWatcher) Unwatch(int) {}

// ReadEvents reports no changes. The result true means that no events were lost.
func (*FileWatcher) ReadEvents(func(watch int)) (complete bool) { return true }

// Close does nothing.
func (*FileWatcher) Close() {}
