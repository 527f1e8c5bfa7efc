package pipefile

// A program may read files that are no part of its version. This file finds the changed ones, so that an update can name them.

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"weir/internal/base/dirscan"
	"weir/internal/base/glob"
	"weir/internal/project"
)

var (
	// copySuffixPattern matches the end of the name of a rotated input, or of an output that a start over has kept.
	copySuffixPattern = regexp.MustCompile(`\.\d+$`)
	// sinkPlaceholderPattern matches any placeholder in the path of a sink, including a field of the line.
	sinkPlaceholderPattern = regexp.MustCompile(`\{[^{}]+\}`)
)

// A FolderScan lists the files that a pipeline's programs may read without naming them. Data directories store it.
type FolderScan struct {
	// Root is the project's folder, or else the pipeline's directory, relative to the latter. It is "" if nothing was scanned.
	Root string `json:"root,omitempty"`
	// RunFiles has the patterns of the input and the output, which the Listing lacks.
	RunFiles []string `json:"run_files,omitempty"`
	dirscan.Listing
}

// ScanFolder lists the folder, including what Git ignores. It leaves out input, output, logs, environments and data
// directories, and scans nothing unless some role can have the key files.
func (f *File) ScanFolder() FolderScan {
	scan := FolderScan{Root: "."}
	if f.HasProject() {
		scan.Root = f.project.Dir
	}
	hasProgram, folder := false, filepath.Join(f.Dir, scan.Root)
	for _, r := range f.Roles {
		hasProgram, scan.RunFiles = hasProgram || r.runsProgram(), append(scan.RunFiles, f.runFilePatterns(r)...)
	}
	if !hasProgram || isToolDirectory(folder) {
		return FolderScan{}
	}
	slices.Sort(scan.RunFiles)
	_, isInstalled := project.ReadInstallation(folder)
	scan.Listing = dirscan.Scan(folder, func(name string, isDir bool) bool {
		path := filepath.Join(folder, name)
		if isDir {
			return isInstalled[name] || f.holdsNoUserFiles(path)
		}
		return isInstalled[name] || scan.leavesOut(path)
	})
	return scan
}

// runFilePatterns returns the patterns of the files that a tap reads, or a sink writes.
func (f *File) runFilePatterns(r Role) (patterns []string) {
	tap, sink := r.tapTraits(), r.sinkTraits()
	add := func(template, suffix string) {
		if template == "" {
			return
		}
		toGlob := func(text string) string { return glob.JoinByWildcards(sinkPlaceholderPattern.Split(text, -1)) }
		if dir, rest, hasInput := strings.Cut(template, "/{input}"); hasInput { // The name of an input may have directories.
			patterns = append(patterns, toGlob(dir)+"/**/*"+toGlob(rest))
		}
		patterns = append(patterns, toGlob(template)+suffix)
	}
	add(sink.File, "")
	add(sink.Database, "*") // includes the database's journal files
	if sink.Directory != f.Dir {
		add(sink.Directory, "/**")
	}
	if tap.File != "" {
		patterns = append(patterns, glob.Quote(tap.File))
	}
	return append(patterns, ExpandBraces(tap.Globs)...)
}

// leavesOut reports whether the file at path is input, output or a log, or a numbered copy of one.
func (s FolderScan) leavesOut(path string) bool {
	original := copySuffixPattern.ReplaceAllString(path, "")
	return isByproduct(original) || slices.ContainsFunc(s.RunFiles, func(pattern string) bool {
		return glob.Match(pattern, path) || original != path && glob.Match(pattern, original)
	})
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
	isStillThere := func(name string) bool { return f.hasFile(filepath.Join(now.Root, name)) } // but is now left out
	for _, name := range slices.Concat(changed, slices.DeleteFunc(missing, isStillThere)) {
		// A file that was input or output before an edit is not new.
		if name = filepath.Join(now.Root, name); !before.leavesOut(filepath.Join(f.Dir, name)) {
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
