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
	// MatchesIgnoreRule means that the entry is listed only because Git tracks it.
	MatchesIgnoreRule bool
}

// A Listing has the entries that a project ships.
type Listing struct {
	Entries []Entry
	// SkippedLinks names the symbolic links that are left out because their targets are.
	SkippedLinks []string
	// rules says why an entry is left out, by its name. It lacks the contents of a directory that is left out.
	rules map[string]string
}

// RuleAgainst returns the rule that leaves out name or a directory above it, as a clause that follows "because". The result is
// "" if there is none.
func (l Listing) RuleAgainst(name string) string {
	for ; name != "." && filepath.IsLocal(name); name = filepath.Dir(name) {
		if rule := l.rules[name]; rule != "" {
			return rule
		}
	}
	return ""
}

// A lister collects the Listing of one folder.
type lister struct {
	dir         string
	isExcluded  func(name string, info fs.FileInfo) bool
	isInstalled map[string]bool // see ReadInstallation
	ignored     *ignoreRules
	entries     []Entry
	links       []string
	rules       map[string]string
}

// List returns what the project in dir ships by default. isExcluded reports the files that belong to the run instead, such
// as its input.
func List(dir string, isExcluded func(name string, info fs.FileInfo) bool) (Listing, error) {
	realDir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return Listing{}, err
	}
	l := &lister{dir: realDir, isExcluded: isExcluded, rules: make(map[string]string)}
	_, l.isInstalled = ReadInstallation(realDir)
	if l.ignored, err = newIgnoreRules(realDir); err != nil {
		return Listing{}, err
	}
	if err := fs.WalkDir(os.DirFS(realDir), ".", l.visit); err != nil {
		return Listing{}, err
	}
	return l.withLinks(), nil
}

func (l *lister) visit(name string, entry fs.DirEntry, err error) error {
	if err != nil {
		return fmt.Errorf("%w: add it to .gitignore if the programs do not need it", err)
	}
	info, err := entry.Info()
	if err != nil { // The entry has just been removed.
		return nil
	} else if name == "." {
		return l.ignored.enterDirectory(name)
	}
	ignoreRule := l.ignored.match(name, info.IsDir())
	rule := ignoreRule
	if rule == "" || l.ignored.isTracked(name) {
		rule = l.ownRuleAgainst(name, info)
	}
	switch {
	case rule != "":
		if l.rules[name] = rule; info.IsDir() {
			return fs.SkipDir
		}
	case len(l.entries)+len(l.links) == maxEntries:
		return fmt.Errorf("it has more than %d files: add those that the programs do not need to .gitignore", maxEntries)
	case info.IsDir():
		l.entries = append(l.entries, Entry{Name: name})
		return l.ignored.enterDirectory(name)
	case info.Mode().IsRegular():
		l.entries = append(l.entries, Entry{name, info.Size(), ignoreRule != ""})
	case info.Mode()&fs.ModeSymlink != 0:
		l.links = append(l.links, name)
	}
	return nil
}

// ownRuleAgainst returns the rule of weir that leaves out an entry whatever Git does, or "".
func (l *lister) ownRuleAgainst(name string, info fs.FileInfo) string {
	path, base := filepath.Join(l.dir, name), info.Name()
	switch {
	case strings.HasPrefix(base, ".") && base != pythonVersionFile:
		return "hidden entries are left out"
	case base == NodeModules, base == "__pycache__":
		return base + " is left out"
	case l.isInstalled[name]:
		return "a build has generated it"
	case info.IsDir() && IsVirtualenv(path):
		return "virtualenvs are left out"
	case info.IsDir() && isDataDirectory(path):
		return "data directories are left out"
	case info.IsDir():
		return ""
	case l.isExcluded(name, info):
		return "it is input or output of the run"
	case info.Mode().IsRegular() && info.Size() <= maxSecretFileBytes && secretfile.TryLoad(path) != nil:
		return "it holds a cluster's secret"
	}
	return ""
}

// withLinks returns the entries, and those links that lead to one of them. Any other link would bring in what was left out.
func (l *lister) withLinks() Listing {
	listing, isListed := Listing{Entries: l.entries, rules: l.rules}, map[string]bool{l.dir: true}
	for _, entry := range l.entries {
		isListed[filepath.Join(l.dir, entry.Name)] = true
	}
	for _, name := range l.links {
		if target, err := filepath.EvalSymlinks(filepath.Join(l.dir, name)); err == nil && isListed[target] {
			listing.Entries = append(listing.Entries, Entry{Name: name})
		} else {
			listing.SkippedLinks = append(listing.SkippedLinks, name)
			listing.rules[name] = "it is a link to something that is not shipped"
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

// FitSize makes the entries that count towards MaxBytes fit into it. To that end it leaves out the largest of those that are listed
// only because Git tracks them, and returns their names. If that is not enough, the error names the largest of the rest.
func (l *Listing) FitSize(counts func(name string) bool) (dropped []string, _ error) {
	var total int64
	var bySize []Entry
	for _, entry := range l.Entries {
		if counts(entry.Name) {
			total, bySize = total+entry.Bytes, append(bySize, entry)
		}
	}
	slices.SortStableFunc(bySize, func(a, b Entry) int { return cmp.Compare(b.Bytes, a.Bytes) })
	for _, entry := range bySize {
		if total > MaxBytes && entry.MatchesIgnoreRule {
			total, dropped = total-entry.Bytes, append(dropped, entry.Name)
			l.rules[entry.Name] = fmt.Sprintf("an ignore rule names it, and the project would exceed %s", bytesize.Bytes(MaxBytes))
		}
	}
	isDropped := func(entry Entry) bool { return l.rules[entry.Name] != "" }
	if l.Entries = slices.DeleteFunc(l.Entries, isDropped); total > MaxBytes {
		return nil, sizeError(slices.DeleteFunc(bySize, isDropped), total)
	}
	return dropped, nil
}

// sizeError names the first of bySize, which is sorted by descending size.
func sizeError(bySize []Entry, total int64) error {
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
