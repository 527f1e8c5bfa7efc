package readwatch

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"weir/internal/base/platform"
)

const (
	// maxWatches limits the directories and links that one role watches. Each takes about 1 KiB in the kernel.
	maxWatches = 10_000
	// maxListedEntries limits the search for those, which delays the role's first process by at most about a third of a second.
	maxListedEntries = 500_000
	// eventBatchDelay lets events accumulate, so that a program which opens a file for each record costs few wakeups. The kernel
	// queues 16,384 events, which no program causes in this time.
	eventBatchDelay = 2 * time.Millisecond
)

var errTreeTooLarge = errors.New("its folder has too many directories or files to watch")

// A watchedTree watches a folder with all that lies below it, and follows links. Only wait may be called concurrently with other
// methods. A nil watchedTree has no events.
type watchedTree struct {
	watcher  *platform.OpenWatcher
	ignores  func(path string, isDir bool) bool
	paths    map[int][]string // by the ID of a watch; links give a directory several paths
	isClosed bool
	// numWatches and numEntries count towards the limits.
	numWatches, numEntries int
}

// watchTree may return a tree together with an error, which then says why some of it is not watched.
func watchTree(root string, ignores func(path string, isDir bool) bool) (*watchedTree, error) {
	switch root {
	case "":
		return nil, nil
	case "/": // The system's files would count.
		return nil, errTreeTooLarge
	}
	watcher, err := platform.NewOpenWatcher()
	if err != nil {
		return nil, err
	}
	t := &watchedTree{watcher: watcher, ignores: ignores, paths: make(map[int][]string)}
	return t, t.add(root, func(string) {})
}

// add watches dir and its subdirectories, level by level, so that a limit affects only the deepest. It passes each regular file
// to found.
func (t *watchedTree) add(dir string, found func(path string)) error {
	for queue := []string{dir}; len(queue) > 0; queue = queue[1:] {
		if t.numWatches++; t.numWatches > maxWatches || t.numEntries > maxListedEntries {
			return errTreeTooLarge
		}
		id, err := t.watcher.Watch(queue[0])
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
			continue
		} else if err != nil {
			return fmt.Errorf("cannot watch %s: %w", queue[0], err)
		}
		t.paths[id] = append(t.paths[id], queue[0])
		for _, entry := range t.list(queue[0]) {
			if isHidden(entry.Name()) {
				continue
			}
			if path := queue[0] + "/" + entry.Name(); entry.Type().IsRegular() {
				found(path)
			} else if t.needsWatch(path) {
				queue = append(queue, path)
			}
		}
	}
	return nil
}

// list returns the entries of a directory, and none for a file.
func (t *watchedTree) list(path string) []fs.DirEntry {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer dir.Close()
	entries, _ := dir.ReadDir(maxListedEntries + 1) // What weir cannot list, a program cannot find either.
	t.numEntries += len(entries)
	return entries
}

// needsWatch reports whether path is a directory or a link that counts. The kernel reports an open through a link only to the
// directory of its target.
func (t *watchedTree) needsWatch(path string) bool {
	info, err := os.Stat(path)
	if err != nil || !info.IsDir() && !info.Mode().IsRegular() || t.ignores(path, info.IsDir()) {
		return false
	}
	if _, err := os.Readlink(path); err != nil {
		return true
	}
	target, _ := filepath.EvalSymlinks(path) // Stat has followed the same links.
	parent, _ := filepath.EvalSymlinks(filepath.Dir(path))
	isCycle := strings.HasPrefix(parent+"/", strings.TrimSuffix(target, "/")+"/")
	return !isCycle
}

func isHidden(name string) bool { return strings.HasPrefix(name, ".") }

// wait returns when there are events, or with an error after close.
func (t *watchedTree) wait() error {
	if t == nil {
		return errors.ErrUnsupported
	}
	err := t.watcher.Wait()
	if err == nil {
		time.Sleep(eventBatchDelay)
	}
	return err
}

// readEvents passes the queued events to handle. The files in a new directory count as modified.
func (t *watchedTree) readEvents(handle func(path string, action platform.FileAction)) error {
	if t == nil || t.isClosed {
		return nil
	}
	var addErr error
	err := t.watcher.ReadEvents(func(event platform.FileEvent) {
		for _, watched := range t.paths[event.Watch] {
			switch path := filepath.Join(watched, event.Name); {
			case isHidden(event.Name):
			case event.Action != platform.DirectoryAdded:
				handle(path, event.Action)
			case t.numWatches < maxWatches && t.needsWatch(path): // Beyond the limit, nothing is missed that has existed before.
				if err := t.add(path, func(file string) { handle(file, platform.Modified) }); err != errTreeTooLarge {
					addErr = cmp.Or(addErr, err)
				}
			}
		}
	})
	return cmp.Or(err, addErr)
}

func (t *watchedTree) close() {
	if t != nil {
		t.isClosed = true
		t.watcher.Close()
	}
}
