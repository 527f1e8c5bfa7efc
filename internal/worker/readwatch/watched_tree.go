package readwatch

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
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
	// A listing causes up to four events, in the watches of all roles. So each directory is listed once, before any is watched.
	var paths []string
	walkErr := t.walk(root, listSubtrees, func(path string) error { paths = append(paths, path); return nil })
	for _, path := range paths {
		if err := t.watch(path); err != nil {
			return t, err
		}
	}
	return t, walkErr
}

// walk visits dir and the directories and links below it, level by level, so that a limit affects only the deepest. list returns
// the names in a directory that may be such, and the number of all its entries.
func (t *watchedTree) walk(dir string, list func(path string) ([]string, int), visit func(path string) error) error {
	for queue := []string{dir}; len(queue) > 0; queue = queue[1:] {
		if t.numWatches++; t.numWatches > maxWatches || t.numEntries > maxListedEntries {
			return errTreeTooLarge
		}
		if err := visit(queue[0]); err != nil {
			return err
		}
		names, numEntries := list(queue[0])
		t.numEntries += numEntries
		for _, name := range names {
			if path := queue[0] + "/" + name; t.needsWatch(path) {
				queue = append(queue, path)
			}
		}
	}
	return nil
}

func (t *watchedTree) watch(path string) error {
	id, err := t.watcher.Watch(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return nil
	} else if err != nil {
		return fmt.Errorf("cannot watch %s: %w", path, err)
	}
	t.paths[id] = append(t.paths[id], path)
	return nil
}

// listDirectory passes each regular file of a directory to found, and returns the other names that are not hidden. A file has none.
func listDirectory(path string, found func(path string)) (others []string, numEntries int) {
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, 0
	}
	defer dir.Close()
	entries, _ := dir.ReadDir(maxListedEntries + 1) // What weir cannot list, a program cannot find either.
	for _, entry := range entries {
		switch {
		case isHidden(entry.Name()):
		case entry.Type().IsRegular():
			found(path + "/" + entry.Name())
		default:
			others = append(others, entry.Name())
		}
	}
	return others, len(entries)
}

// A subtreeList is a result of listDirectory, which holds while the directory has the same time of its last change.
type subtreeList struct {
	changeTimeNS int64
	names        []string
	numEntries   int
}

// subtreeLists lets the roles of a process share their listings. mu is held during one, so that no other role repeats it.
var subtreeLists = struct {
	mu     sync.Mutex
	byPath map[string]subtreeList
}{byPath: make(map[string]subtreeList)}

// listSubtrees is listDirectory, without the regular files. It does not open a directory that is unchanged since an earlier call.
func listSubtrees(path string) (names []string, numEntries int) {
	subtreeLists.mu.Lock()
	defer subtreeLists.mu.Unlock()
	info, err := os.Stat(path)
	if err != nil {
		return nil, 0
	}
	list, isKnown := subtreeLists.byPath[path]
	if !isKnown || list.changeTimeNS != platform.ChangeTime(info) {
		if len(subtreeLists.byPath) > 2*maxWatches {
			clear(subtreeLists.byPath)
		}
		list.changeTimeNS = platform.ChangeTime(info)
		list.names, list.numEntries = listDirectory(path, func(string) {})
		subtreeLists.byPath[path] = list
	}
	return list.names, list.numEntries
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
				list := func(dir string) ([]string, int) {
					return listDirectory(dir, func(file string) { handle(file, platform.Modified) })
				}
				if err := t.walk(path, list, t.watch); err != errTreeTooLarge {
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
