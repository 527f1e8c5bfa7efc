// Package simdisk lets the simulator replace the syncs of real files with a wait in virtual time.
//
// The replacement belongs to a directory, as a file system belongs to its mount point. It therefore covers every file
// that a node syncs through package atomicfile, without a hook for each. bbolt and Pebble sync under locks of their own,
// on which virtual time would stop. Their users turn those syncs off, and call AwaitSync before a commit.
package simdisk

import (
	"path/filepath"
	"sync"
)

// mounts maps each simulated directory to its func(path string). It is empty outside the simulator.
var mounts sync.Map

// Mount makes awaitSync replace each sync of dir and of the paths below it, until unmount is called.
func Mount(dir string, awaitSync func(path string)) (unmount func()) {
	dir = filepath.Clean(dir)
	mounts.Store(dir, awaitSync)
	return func() { mounts.Delete(dir) }
}

// Contains reports whether path is on a simulated disk.
func Contains(path string) bool { return findMount(path) != nil }

// AwaitSync blocks for the time of one sync if path is on a simulated disk, and reports whether it is. The caller may
// hold a wait.Mutex, but no sync.Mutex.
func AwaitSync(path string) (isSimulated bool) {
	awaitSync := findMount(path)
	if awaitSync != nil {
		awaitSync(path)
	}
	return awaitSync != nil
}

func findMount(path string) func(string) {
	for dir, child := path, ""; dir != child; dir, child = filepath.Dir(dir), dir {
		if awaitSync, found := mounts.Load(dir); found {
			return awaitSync.(func(string))
		}
	}
	return nil
}
