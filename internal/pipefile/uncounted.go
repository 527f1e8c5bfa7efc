package pipefile

// A program may read files that are no part of its version. This file finds the changed ones, so that an update can name them.

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"weir/internal/base/dirscan"
	"weir/internal/connector/fileseries"
	"weir/internal/project"
)

// copySuffixPattern matches the end of the name of a rotated input, or of an output that a start over has kept.
var copySuffixPattern = regexp.MustCompile(`\.\d+$`)

// A FolderScan lists the files that a pipeline's programs may read without naming them. Data directories store it.
type FolderScan struct {
	// Root is the project's folder, or else the pipeline's directory, relative to the latter. It is "" if nothing was scanned.
	Root string `json:"root,omitempty"`
	dirscan.Listing
}

// ScanFolder lists the folder, including what Git ignores. It leaves out input, output, logs, environments and data
// directories, and scans nothing unless some role can have the key files.
func (f *File) ScanFolder() FolderScan {
	var templates []string
	hasProgram, root := false, "."
	for _, r := range f.Roles {
		hasProgram = hasProgram || r.runsProgram()
		if template := r.sinkTraits().File; template != "" {
			templates = append(templates, template)
		}
	}
	if f.HasProject() {
		root = f.project.Dir
	}
	folder, isSinkFile := filepath.Join(f.Dir, root), fileseries.Matcher(templates...)
	if !hasProgram || isToolDirectory(folder) {
		return FolderScan{}
	}
	_, isInstalled := project.ReadInstallation(folder)
	isRunFile := func(name string) bool { return f.isInputOrOutput(name) || isSinkFile(filepath.Join(f.Dir, name)) }
	return FolderScan{root, dirscan.Scan(folder, func(nameInFolder string, isDir bool) bool {
		name := filepath.Join(root, nameInFolder)
		if isDir {
			return isInstalled[nameInFolder] || f.holdsNoUserFiles(filepath.Join(f.Dir, name))
		}
		original := copySuffixPattern.ReplaceAllString(name, "")
		return isInstalled[nameInFolder] || isByproduct(original) || isRunFile(name) || original != name && isRunFile(original)
	})}
}

// holdsNoUserFiles reports whether a directory is an environment, a cache, a data directory or that of a sink.
func (f *File) holdsNoUserFiles(dir string) bool {
	for _, r := range f.Roles {
		if r.sinkTraits().Directory == dir && dir != f.Dir {
			return true
		}
	}
	_, condaErr := os.Lstat(filepath.Join(dir, "conda-meta"))
	return condaErr == nil || isByproduct(dir+"/") || isToolDirectory(dir)
}

// ChangedFiles returns the files that differ between two scans, relative to Dir. It leaves out the pipeline file, whose keys
// count one by one, and the modules that only a function could load, which count if it has imported them.
func (f *File) ChangedFiles(before, now FolderScan) (names []string) {
	if before.Root != now.Root {
		return nil
	}
	changed, missing := before.ChangedIn(now.Listing)
	for _, name := range changed {
		names = append(names, filepath.Join(now.Root, name))
	}
	for _, name := range missing {
		if name = filepath.Join(now.Root, name); !f.hasFile(name) { // Otherwise it has become input or output.
			names = append(names, name)
		}
	}
	ownName, isImported, isRun := "", make(map[string]bool), make(map[string]bool) // The maps are by moduleLanguage.
	for role, r := range f.Roles {
		if position := f.Position(role); position.File != "" {
			ownName = filepath.Base(position.File)
		}
		if r.Function != nil {
			isImported[r.functionLanguage()] = true
		} else if r.runsProgram() {
			scripts, _ := f.commandPaths(role)
			for _, script := range scripts {
				isRun[moduleLanguage(script)] = true
			}
		}
	}
	return slices.DeleteFunc(names, func(name string) bool {
		language := moduleLanguage(name)
		return name == ownName || isImported[language] && !isRun[language]
	})
}
