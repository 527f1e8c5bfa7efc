package datadir

import (
	"os"
	"slices"

	"weir/internal/base/glob"
	"weir/internal/connector/kinds"
	"weir/node/spec"
)

// inputFiles returns the local files that the taps of f read, by path. It leaves out those that the pipeline writes, as a tap does.
// It returns none if one of them is a pipe or a device, of which nobody can tell whether it has changed.
func inputFiles(f *spec.File) map[string]os.FileInfo {
	var written []os.FileInfo
	for _, r := range f.Roles {
		if info, err := os.Stat(kinds.OfSink(r.Sink).File); err == nil {
			written = append(written, info)
		}
	}
	files := make(map[string]os.FileInfo)
	for _, path := range inputPaths(f) {
		switch info, err := os.Stat(path); {
		case err != nil, info.IsDir(): // Its tap says what is wrong.
		case slices.ContainsFunc(written, func(w os.FileInfo) bool { return os.SameFile(w, info) }):
		case !info.Mode().IsRegular():
			return nil
		default:
			files[path] = info
		}
	}
	return files
}

// inputPaths returns the paths that the taps of f name or match.
func inputPaths(f *spec.File) (paths []string) {
	for _, r := range f.Roles {
		t := kinds.OfTap(r.Tap)
		if t.File != "" {
			paths = append(paths, t.File)
		}
		for _, pattern := range t.Globs {
			words, _ := glob.Find(pattern) // Its tap says what is wrong.
			for _, w := range words {
				paths = append(paths, w.Paths...)
			}
		}
	}
	return paths
}
