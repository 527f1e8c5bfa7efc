package pipefile

// The data directory of a run lists the modules that a function has imported. There, the other source files of its package
// do not count as its code. A long-running cluster has no such list, and counts them all.

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/responsecache"
	"weir/internal/worker/function"
)

// IsModuleFile reports whether a function could import the named file.
func IsModuleFile(name string) bool {
	return filepath.Ext(name) == ".py" || function.IsJavaScript(name)
}

// withoutPackageSource removes from names the source files of the package that a role names, unless files lists them.
func (f *File) withoutPackageSource(role string, names []string) []string {
	ignored := make(map[string]bool)
	for _, name := range f.moduleFiles(role) {
		ignored[name] = filepath.Ext(name) == ".py"
	}
	if len(ignored) == 0 {
		return names
	}
	for _, pattern := range f.namedFiles(role) {
		for _, name := range f.expandPattern(pattern) {
			delete(ignored, name)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return ignored[name] })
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
