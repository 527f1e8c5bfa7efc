package ship

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/glob"
)

// PackWithNames builds a Bundle, the set of files to ship with a pipeline, by reading and hashing everything under dir that
// the patterns match. A pattern is a relative path or a glob. A directory includes all of its contents, and a
// symlink includes its target. Every error is one sentence for the user, and matches ErrRejected, which tells the caller
// that a retry would not help.
//
// The bundle also includes the paths in names. A directory among them includes none of its contents.
// substitutes has contents by name, each of which is shipped instead of that file unless the file itself is included.
func PackWithNames(dir string, patterns, names []string, substitutes map[string][]byte) (*Bundle, error) {
	abs, err := filepath.Abs(dir)
	if err == nil {
		abs, err = filepath.EvalSymlinks(abs)
	}
	if err != nil {
		return nil, unreadableError(dir, err)
	}
	collector := entryCollector{abs, make(map[string]manifestEntry), make(map[string]bool)}
	for _, pattern := range patterns {
		if err := collector.addPattern(pattern); err != nil {
			return nil, err
		}
	}
	for _, name := range names {
		if err := validatePath(name); err != nil {
			return nil, err
		}
		if _, err := collector.addPath(path.Clean(name)); err != nil {
			return nil, err
		}
	}
	b := &Bundle{dir: abs, localFiles: make(map[string]localFile)}
	for name, content := range substitutes {
		if err := b.addSubstitute(collector, name, content); err != nil {
			return nil, err
		}
	}
	for _, pattern := range patterns {
		if warning := collector.hiddenEntryWarning(pattern); warning != "" {
			b.Warnings = append(b.Warnings, warning)
		}
	}
	var entries []manifestEntry
	for _, name := range slices.Sorted(maps.Keys(collector.entries)) {
		e := collector.entries[name]
		if isSubstitute := e.hash != ""; !isSubstitute && (e.kind == kindFile || e.kind == kindExecutable) {
			file, hash, err := b.hashFile(name)
			if err != nil {
				return nil, err
			}
			e.hash, e.size = hash, file.info.Size()
			// Files with identical content are stored once, and count once toward the bundle's size.
			if _, known := b.localFiles[hash]; !known {
				b.localFiles[hash], b.Bytes = file, b.Bytes+e.size
			}
		}
		entries = append(entries, e)
	}
	// Parsing the encoded manifest applies the same validation as a receiving node.
	if b.manifest, err = parseManifest(encodeManifest(entries)); err != nil {
		return nil, err
	}
	b.Hash = b.manifest.hash
	return b, nil
}

// addSubstitute adds a file with the given content, unless the collector has that name.
func (b *Bundle) addSubstitute(collector entryCollector, name string, content []byte) error {
	parent, err := collector.addPath(path.Dir(name))
	name = path.Join(parent, path.Base(name))
	if _, isIncluded := collector.entries[name]; isIncluded || err != nil {
		return err
	}
	hash, size, _ := hashReader(bytes.NewReader(content)) // cannot fail
	collector.entries[name] = manifestEntry{kind: kindFile, name: name, hash: hash, size: size}
	b.localFiles[hash], b.Bytes = localFile{name: name, substitute: content}, b.Bytes+size
	return nil
}

// entryCollector collects the entries of a bundle's manifest, which lists its files, directories and symlinks. Each entry
// is named by its real path. For example, if lib is a symlink to v2, the path lib/a.py yields entries for lib, v2 and
// v2/a.py.
type entryCollector struct {
	dir        string                   // absolute, with symlinks resolved
	entries    map[string]manifestEntry // by name
	walkedDirs map[string]bool          // directories whose entire contents are included
}

// addPattern adds everything that a pattern matches. Each alternative in braces, as in "{a,b}.py", must match at least
// one file.
func (c entryCollector) addPattern(pattern string) error {
	// validatePath rejects a path that is too long, or that could lead outside c.dir.
	if err := validatePath(pattern); err != nil {
		return err
	}
	if err := glob.Validate(pattern); err != nil {
		return rejectf("cannot ship %q: %v", pattern, err)
	}
	alternatives, _ := glob.ExpandBraces(pattern) // glob.Validate has already reported any error
	for _, alternative := range alternatives {
		if err := validatePath(alternative); err != nil {
			return err
		}
	}
	prefix := strings.TrimSuffix(c.dir, "/") + "/"
	matches, err := glob.Find(glob.Quote(prefix) + pattern)
	if err != nil {
		return rejectf("cannot ship %q: %v", pattern, err)
	}
	for _, match := range matches {
		if len(match.Unlisted) > 0 { // Unlisted holds the errors of directories that could not be read, and may hold further matches.
			return unreadableError(strings.TrimPrefix(match.Unlisted[0].Path, prefix), match.Unlisted[0])
		}
		if len(match.Paths) == 0 {
			return rejectf("cannot ship %q: no file in %s matches it", strings.TrimPrefix(match.Text, glob.Quote(prefix)), c.dir)
		}
		for _, found := range match.Paths {
			if err := c.addTree(strings.TrimPrefix(found, prefix)); err != nil {
				return err
			}
		}
	}
	return nil
}

// addTree adds a path and, if it leads to a directory, everything below it.
func (c entryCollector) addTree(name string) error {
	if err := validatePath(name); err != nil {
		return err
	}
	name, err := c.addPath(path.Clean(name))
	if err != nil || c.walkedDirs[name] || name != "." && c.entries[name].kind != kindDir {
		return err
	}
	c.walkedDirs[name] = true
	list, err := os.ReadDir(filepath.Join(c.dir, name))
	if err != nil {
		return unreadableError(name, err)
	}
	for _, e := range list {
		if err := c.addTree(path.Join(name, e.Name())); err != nil {
			return err
		}
	}
	return nil
}

// addPath adds an entry for a path, and for each directory and symlink along it. It returns the path with all
// symlinks resolved.
func (c entryCollector) addPath(name string) (string, error) {
	if name == "." {
		return name, nil
	}
	parent, err := c.addPath(path.Dir(name))
	if err != nil {
		return "", err
	}
	name = path.Join(parent, path.Base(name))
	e, known := c.entries[name]
	if !known {
		if e, err = c.statEntry(name); err != nil {
			return "", err
		}
		if c.entries[name] = e; len(c.entries) > maxEntries {
			return "", errTooManyEntries
		}
	}
	if e.kind == kindSymlink {
		return c.addPath(e.target)
	}
	return name, nil
}

// statEntry builds the manifest entry for a path, except for the size and hash of a file. It rejects special files,
// and symlinks that are dangling or point outside the directory.
func (c entryCollector) statEntry(name string) (manifestEntry, error) {
	absPath := filepath.Join(c.dir, name)
	info, err := os.Lstat(absPath)
	switch {
	case err != nil:
		return manifestEntry{}, unreadableError(name, err)
	case info.IsDir():
		return manifestEntry{kind: kindDir, name: name}, nil
	case info.Mode().IsRegular() && info.Size() > maxFileBytes:
		return manifestEntry{}, rejectf("cannot ship %q: it is larger than %d GiB", name, maxFileBytes>>30)
	case info.Mode().IsRegular() && info.Mode()&0o111 != 0:
		return manifestEntry{kind: kindExecutable, name: name}, nil
	case info.Mode().IsRegular():
		return manifestEntry{kind: kindFile, name: name}, nil
	case info.Mode()&fs.ModeSymlink == 0:
		return manifestEntry{}, rejectf("cannot ship %q: it is a device, a pipe or a socket", name)
	}
	resolved, err := filepath.EvalSymlinks(absPath)
	if err != nil {
		return manifestEntry{}, rejectf("cannot ship %q: it is a link that leads to no file", name)
	}
	target, err := filepath.Rel(c.dir, resolved)
	if err != nil || !filepath.IsLocal(target) {
		return manifestEntry{}, rejectf("cannot ship %q: it is a link that leads out of the directory of the pipeline, to %q", name, resolved)
	}
	return manifestEntry{kind: kindSymlink, name: name, target: target}, nil
}

// unreadableError returns the permanent error for a file that cannot be read. It unwraps a PathError, so that the
// message names the file only once.
func unreadableError(name string, err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	return rejectf("cannot ship %q: %v", name, err)
}
