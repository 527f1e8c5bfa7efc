package pipefile

// This file finds the files that the loader of a function's language needs beyond those that the role names.

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/worker/function"
)

// namesModule reports whether the role is a function that is given by the name of its Python module.
func (r Role) namesModule() bool {
	return r.Function != nil && len(r.Exec) > 0 && function.IsModule(r.Exec[0])
}

// loaderFiles returns the Python package around a role's function, or the package.json that decides which of its
// JavaScript files are ES modules. The names are relative to Dir.
func (f *File) loaderFiles(role string) []string {
	file := f.relativeProgram(role)
	switch r := f.Roles[role]; {
	case r.namesModule():
		return f.moduleFiles(role)
	case r.Function == nil || !filepath.IsLocal(file):
		return nil
	case filepath.Ext(file) == ".py":
		return f.enclosingPackageFiles(file)
	case filepath.IsLocal(f.nearestPackageJSON(file)): // BundleFiles adds one from above Dir.
		return []string{f.nearestPackageJSON(file)}
	}
	return nil
}

// moduleFiles returns the files of the top-level package or module that a role names. It returns nil if the role names
// a file, or if only the interpreter can find the module. The order of the search is Python's.
func (f *File) moduleFiles(role string) (names []string) {
	r := f.Roles[role]
	if !r.namesModule() {
		return nil
	}
	top, _, _ := strings.Cut(r.Exec[0], ".")
	for _, root := range f.moduleRoots() {
		if path := filepath.Join(root, top); f.hasFile(path + "/__init__.py") {
			return f.packageFiles(path)
		} else if f.hasFile(path + ".py") {
			return []string{path + ".py"}
		}
	}
	for _, root := range f.moduleRoots() { // A namespace package has no __init__.py.
		if path := filepath.Join(root, strings.ReplaceAll(r.Exec[0], ".", "/")); f.hasFile(path+".py") || f.hasFile(path+"/__init__.py") {
			return f.packageFiles(filepath.Join(root, top))
		}
	}
	return nil
}

// enclosingPackageFiles returns the files of the outermost package below Dir that contains a file, if there is one.
func (f *File) enclosingPackageFiles(file string) []string {
	outermost := ""
	for dir := filepath.Dir(file); dir != "." && f.hasFile(dir+"/__init__.py"); dir = filepath.Dir(dir) {
		outermost = dir
	}
	if outermost == "" {
		return nil
	}
	return f.packageFiles(outermost)
}

// nearestPackageJSON returns the package.json that Node.js reads for a file, or "". Both names are relative to Dir.
func (f *File) nearestPackageJSON(file string) string {
	for dir := filepath.Join(f.Dir, file); dir != filepath.Dir(dir); {
		dir = filepath.Dir(dir)
		if name, err := filepath.Rel(f.Dir, filepath.Join(dir, "package.json")); err == nil && f.hasFile(name) {
			return name
		}
	}
	return ""
}

// packageFiles returns the source and the data of a Python package. It omits what is hidden, what programs and weir
// write, and installed packages.
func (f *File) packageFiles(dir string) (names []string) {
	// An entry that cannot be read is reported when a node misses it.
	_ = fs.WalkDir(os.DirFS(filepath.Join(f.Dir, dir)), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == "." {
			return nil
		}
		name, isHidden := filepath.Join(dir, path), strings.HasPrefix(entry.Name(), ".")
		isFileOrLink := entry.Type().IsRegular() || entry.Type()&fs.ModeSymlink != 0
		switch {
		case entry.IsDir() && (isHidden || isToolDirectory(filepath.Join(f.Dir, name))):
			return fs.SkipDir
		case isFileOrLink && !isHidden && !isByproduct(name) && !f.isInputOrOutput(name):
			names = append(names, name)
		}
		return nil
	})
	return names
}

// hasFile reports whether a name below Dir leads to a regular file.
func (f *File) hasFile(name string) bool {
	info, err := os.Stat(filepath.Join(f.Dir, name))
	return err == nil && info.Mode().IsRegular()
}
