// Package dirscan finds the files below a directory that have changed between two scans, by their sizes and modification
// times. It reads no file, and visits a bounded number of entries.
package dirscan

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const (
	// maxEntries limits the entries that one scan reads, which keeps it to about a tenth of a second.
	maxEntries = 20_000
	// maxDirectoryEntries keeps one large directory from using up maxEntries.
	maxDirectoryEntries = 5_000
)

// A Listing is the result of a scan. Its names are relative to the scanned directory.
type Listing struct {
	// Files has the size and time of each file. The value is "" for a standard stream of the scanning process, which may still
	// write to it.
	Files map[string]string `json:"files,omitempty"`
	// Unread lists the directories that a limit has kept the scan from.
	Unread []string `json:"unread,omitempty"`
}

// Scan lists the regular files below root, level by level, and follows links. It leaves out hidden entries, those that cannot
// be read, and those that skip reports.
func Scan(root string, skip func(name string, isDir bool) bool) Listing {
	listing, streams := Listing{Files: make(map[string]string)}, standardStreams()
	visited, remaining := make(map[string]bool), maxEntries
	for queue := []string{"."}; len(queue) > 0; queue = queue[1:] {
		dir, err := filepath.EvalSymlinks(filepath.Join(root, queue[0]))
		if err != nil || visited[dir] {
			continue
		}
		visited[dir] = true
		limit := min(remaining, maxDirectoryEntries)
		entries := readDir(dir, limit+1)
		if remaining -= min(len(entries), limit); len(entries) > limit {
			listing.Unread = append(listing.Unread, validName(queue[0]))
			continue
		}
		for _, entry := range entries {
			name := filepath.Join(queue[0], entry.Name())
			if strings.HasPrefix(entry.Name(), ".") || skip(name, entry.IsDir()) {
				continue
			}
			switch info, err := os.Stat(filepath.Join(dir, entry.Name())); {
			case err != nil:
			case info.IsDir() && (entry.IsDir() || !skip(name, true)):
				queue = append(queue, name)
			case slices.ContainsFunc(streams, func(stream fs.FileInfo) bool { return os.SameFile(info, stream) }):
				listing.Files[validName(name)] = ""
			case info.Mode().IsRegular():
				listing.Files[validName(name)] = fmt.Sprintf("%d-%x", info.Size(), info.ModTime().UnixNano())
			}
		}
	}
	return listing
}

// validName returns a name that JSON does not alter.
func validName(name string) string { return strings.ToValidUTF8(name, "\uFFFD") }

// readDir returns up to limit entries, sorted by name.
func readDir(path string, limit int) []fs.DirEntry {
	dir, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer dir.Close()
	entries, _ := dir.ReadDir(limit) // What cannot be read is left out.
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	return entries
}

func standardStreams() (streams []fs.FileInfo) {
	for _, stream := range []*os.File{os.Stdin, os.Stdout, os.Stderr} {
		if info, err := stream.Stat(); err == nil {
			streams = append(streams, info)
		}
	}
	return streams
}

// ChangedIn returns the sorted names of the files that are modified or new in next, and of those that next lacks. It leaves
// out what either scan could not compare.
func (l Listing) ChangedIn(next Listing) (changed, missing []string) {
	isUnread := make(map[string]bool)
	for _, dir := range slices.Concat(l.Unread, next.Unread) {
		isUnread[dir] = true
	}
	wasRead := func(name string) bool {
		for !isUnread[name] && name != filepath.Dir(name) {
			name = filepath.Dir(name)
		}
		return !isUnread[name]
	}
	for name, now := range next.Files {
		before, existed := l.Files[name]
		if isStream := now == "" || existed && before == ""; !isStream && before != now && wasRead(name) {
			changed = append(changed, name)
		}
	}
	for name, before := range l.Files {
		if _, exists := next.Files[name]; !exists && before != "" && wasRead(name) {
			missing = append(missing, name)
		}
	}
	slices.Sort(changed)
	slices.Sort(missing)
	return changed, missing
}
