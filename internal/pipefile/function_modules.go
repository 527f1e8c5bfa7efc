package pipefile

// The data directory of a run lists the modules that a function has imported. There, the other source files of its package
// do not count as its code. A long-running cluster has no such list, and counts them all.

import (
	"os"
	"path/filepath"
	"strings"

	"weir/internal/responsecache"
	"weir/internal/worker/function"
)

// IsModuleFile reports whether a function could import the named file.
func IsModuleFile(name string) bool {
	return filepath.Ext(name) == ".py" || function.IsJavaScript(name)
}

// ModuleDigests returns the present digests of the listed modules, including those that are missing. It omits temporary
// files that are gone: some libraries generate a module in each process.
func (f *File) ModuleDigests(listed responsecache.Digests) responsecache.Digests {
	digests := make(responsecache.Digests)
	dir, tempDir := realPath(f.Dir), realPath(os.TempDir())+"/"
	for name := range listed {
		path := name
		if !filepath.IsAbs(name) {
			path = filepath.Join(dir, name)
		}
		isTemporary := !filepath.IsLocal(name) && strings.HasPrefix(path, tempDir)
		if !isTemporary || f.statFile(path) != (fileVersion{}) {
			digests[name], _ = f.hashFiles([]string{path})
		}
	}
	return digests
}

// realPath resolves the links in path, as a process does for its working directory.
func realPath(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	return path
}
