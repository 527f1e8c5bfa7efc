//go:build !linux || portable

package platform

// FileWatcher reports which files and directories have changed. On Linux it uses inotify. This file is the fallback for
// other systems and for the build tag "portable". It cannot watch anything, so the caller has to poll.
type FileWatcher struct{}

// NewFileWatcher returns a FileWatcher.
func NewFileWatcher() *FileWatcher { return new(FileWatcher) }

// WatchFile always returns the watch ID 0, which means that the file is not watched.
func (*FileWatcher) WatchFile(string) int { return 0 }

// WatchDir always returns the watch ID 0, which means that the directory is not watched.
func (*FileWatcher) WatchDir(string) int { return 0 }

// Unwatch does nothing.
func (*FileWatcher) Unwatch(int) {}

// ReadEvents never calls its argument, since there are no changes to report. complete is always true, which means that
// no events were lost.
func (*FileWatcher) ReadEvents(func(watch int)) (complete bool) { return true }

// Close does nothing.
func (*FileWatcher) Close() {}
