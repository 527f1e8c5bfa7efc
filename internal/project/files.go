package project

// This file selects the files of a project that are shipped.

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/git-pkgs/gitignore"

	"weir/internal/base/bytesize"
	"weir/internal/cluster/secretfile"
)

const (
	// MaxBytes limits the files that a project ships without the key files. More is usually data that was not meant to travel.
	MaxBytes = 100 << 20
	// maxEntries ends the search of a folder that is no project. A bundle holds no more.
	maxEntries = 65536
	// largestFilesNamed is how many files the error about MaxBytes names.
	largestFilesNamed = 3
	// maxSecretFileBytes is more than the two lines of a cluster's secret during its rotation.
	maxSecretFileBytes = 256
)

// An Entry is a file, a directory or a symbolic link of a project.
type Entry struct {
	Name  string // relative to the project's folder
	Bytes int64  // 0 unless it is a regular file
}

// A Listing has the entries that a project ships.
type Listing struct {
	Entries []Entry
	// SkippedLinks names the symbolic links that are left out because their targets are.
	SkippedLinks []string
}

// A lister collects the Listing of one folder.
type lister struct {
	dir         string
	isExcluded  func(name string, info fs.FileInfo) bool
	isInstalled map[string]bool // see ReadInstallation
	ignored     *gitignore.Matcher
	repoPrefix  string // the path of dir in its Git repository, to which the names in ignored are relative
	entries     []Entry
	links       []string
}

// List returns what the project in dir ships by default. isExcluded reports the files that belong to the run instead, such
// as its input.
func List(dir string, isExcluded func(name string, info fs.FileInfo) bool) (Listing, error) {
	realDir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return Listing{}, err
	}
	l := &lister{dir: realDir, isExcluded: isExcluded}
	_, l.isInstalled = ReadInstallation(realDir)
	if err := l.readEnclosingIgnoreFiles(); err != nil {
		return Listing{}, err
	}
	if err := fs.WalkDir(os.DirFS(realDir), ".", l.visit); err != nil {
		return Listing{}, err
	}
	return l.withLinks(), nil
}

// readEnclosingIgnoreFiles starts l.ignored with the .gitignore files above the project, up to the top of its repository. They
// do not apply to a project that they ignore completely, which is no part of that repository.
func (l *lister) readEnclosingIgnoreFiles() error {
	l.ignored = gitignore.New("")
	var parents []string
	for dir := l.dir; !exists(filepath.Join(dir, ".git")); {
		if dir == filepath.Dir(dir) {
			return nil
		}
		dir = filepath.Dir(dir)
		parents = slices.Insert(parents, 0, dir)
	}
	if len(parents) == 0 {
		return nil
	}
	for _, dir := range parents {
		scope, _ := filepath.Rel(parents[0], dir) // Both paths are absolute.
		if err := l.readIgnoreFile(dir, scope); err != nil {
			return err
		}
	}
	if l.repoPrefix, _ = filepath.Rel(parents[0], l.dir); l.ignored.MatchPath(l.repoPrefix, true) {
		l.ignored, l.repoPrefix = gitignore.New(""), ""
	}
	return nil
}

// readIgnoreFile adds the .gitignore of dir, whose path in the repository is scope.
func (l *lister) readIgnoreFile(dir, scope string) error {
	text, _, err := readOptionalFile(os.DirFS(dir), ".gitignore")
	if scope == "." {
		scope = ""
	}
	l.ignored.AddPatterns(text, scope)
	return err
}

func (l *lister) visit(name string, entry fs.DirEntry, err error) error {
	if err != nil {
		return fmt.Errorf("%w: add it to .gitignore if the programs do not need it", err)
	}
	info, err := entry.Info()
	switch {
	case err != nil: // The entry has just been removed.
		return nil
	case name == ".":
		return l.readIgnoreFile(l.dir, l.repoPrefix)
	case l.isLeftOut(name, info):
		if info.IsDir() {
			return fs.SkipDir
		}
	case len(l.entries)+len(l.links) == maxEntries:
		return fmt.Errorf("it has more than %d files: add those that the programs do not need to .gitignore", maxEntries)
	case info.IsDir():
		l.entries = append(l.entries, Entry{Name: name})
		return l.readIgnoreFile(filepath.Join(l.dir, name), filepath.Join(l.repoPrefix, name))
	case info.Mode().IsRegular():
		l.entries = append(l.entries, Entry{name, info.Size()})
	case info.Mode()&fs.ModeSymlink != 0:
		l.links = append(l.links, name)
	}
	return nil
}

func (l *lister) isLeftOut(name string, info fs.FileInfo) bool {
	path, base := filepath.Join(l.dir, name), info.Name()
	switch {
	case strings.HasPrefix(base, ".") && base != pythonVersionFile, base == NodeModules, base == "__pycache__":
		return true
	case l.isInstalled[name], l.ignored.MatchPath(filepath.Join(l.repoPrefix, name), info.IsDir()):
		return true
	case info.IsDir():
		return IsVirtualenv(path) || isDataDirectory(path)
	}
	holdsSecret := info.Mode().IsRegular() && info.Size() <= maxSecretFileBytes && secretfile.TryLoad(path) != nil
	return holdsSecret || l.isExcluded(name, info)
}

// withLinks returns the entries, and those links that lead to one of them. Any other link would bring in what was left out.
func (l *lister) withLinks() Listing {
	listing, isListed := Listing{Entries: l.entries}, map[string]bool{l.dir: true}
	for _, entry := range l.entries {
		isListed[filepath.Join(l.dir, entry.Name)] = true
	}
	for _, name := range l.links {
		if target, err := filepath.EvalSymlinks(filepath.Join(l.dir, name)); err == nil && isListed[target] {
			listing.Entries = append(listing.Entries, Entry{Name: name})
		} else {
			listing.SkippedLinks = append(listing.SkippedLinks, name)
		}
	}
	return listing
}

// IsVirtualenv reports whether dir is a virtual environment of Python.
func IsVirtualenv(dir string) bool { return exists(filepath.Join(dir, "pyvenv.cfg")) }

// isDataDirectory reports whether dir is the data directory of a run or of a node.
func isDataDirectory(dir string) bool {
	has := func(name string) bool { return exists(filepath.Join(dir, name)) }
	return has("pipeline.json") && has("secret") || has("node.json") && has("lock")
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// CheckSize returns an error that names the largest of the entries if they have more than MaxBytes together.
func CheckSize(entries []Entry) error {
	var total int64
	for _, entry := range entries {
		total += entry.Bytes
	}
	if total <= MaxBytes {
		return nil
	}
	bySize := slices.SortedStableFunc(slices.Values(entries), func(a, b Entry) int { return cmp.Compare(b.Bytes, a.Bytes) })
	var largest []string
	for _, entry := range bySize[:min(len(bySize), largestFilesNamed)] {
		if entry.Bytes >= bySize[0].Bytes/100 { // Removing a much smaller file would not help.
			largest = append(largest, fmt.Sprintf("%q (%s)", entry.Name, roundedSize(entry.Bytes)))
		}
	}
	return fmt.Errorf("its files have %s, more than %s; the largest: %s: add them to .gitignore, or list them under files",
		roundedSize(total), bytesize.Bytes(MaxBytes), strings.Join(largest, ", "))
}

// roundedSize rounds up to MiB, or a smaller size to KiB.
func roundedSize(bytes int64) bytesize.Bytes {
	unit := int64(1 << 20)
	if bytes < unit {
		unit = 1 << 10
	}
	return bytesize.Bytes((bytes + unit - 1) / unit * unit)
}
