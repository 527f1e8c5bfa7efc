package ship

import (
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

// Pack reads and hashes what the patterns name below dir. A pattern is a relative name or a glob. A directory brings all that it
// holds, and a link brings what it leads to. Each error is one sentence, and matches ErrRejected.
func Pack(dir string, patterns []string) (*Bundle, error) {
	abs, err := filepath.Abs(dir)
	if err == nil {
		abs, err = filepath.EvalSymlinks(abs)
	}
	if err != nil {
		return nil, unreadable(dir, err)
	}
	p := packer{abs, make(map[string]entry), make(map[string]bool)}
	for _, pattern := range patterns {
		if err := p.addPattern(pattern); err != nil {
			return nil, err
		}
	}
	b := &Bundle{dir: abs, origins: make(map[string]origin)}
	var entries []entry
	for _, name := range slices.Sorted(maps.Keys(p.entries)) {
		e := p.entries[name]
		if e.kind == kindFile || e.kind == kindProgram {
			o, hash, err := b.read(name)
			if err != nil {
				return nil, err
			}
			e.hash, e.size = hash, o.info.Size()
			if _, known := b.origins[hash]; !known {
				b.origins[hash], b.Bytes = o, b.Bytes+e.size
			}
		}
		entries = append(entries, e)
	}
	if b.manifest, err = parse(encode(entries)); err != nil {
		return nil, err
	}
	b.Hash = b.manifest.hash
	return b, nil
}

// packer collects entries. The names that it keeps pass through no link.
type packer struct {
	dir     string // absolute, and without links
	entries map[string]entry
	listed  map[string]bool // the directories that are shipped whole
}

func (p packer) addPattern(pattern string) error {
	if err := checkName(pattern); err != nil {
		return err
	}
	if err := glob.Validate(pattern); err != nil {
		return refuse("cannot ship %q: %v", pattern, err)
	}
	texts, _ := glob.ExpandBraces(pattern) // Check has seen its error
	for _, text := range texts {
		if err := checkName(text); err != nil {
			return err
		}
	}
	prefix := strings.TrimSuffix(p.dir, "/") + "/"
	words, err := glob.Find(glob.Quote(prefix) + pattern)
	if err != nil {
		return refuse("cannot ship %q: %v", pattern, err)
	}
	for _, w := range words {
		if len(w.Unlisted) > 0 {
			return unreadable(strings.TrimPrefix(w.Unlisted[0].Path, prefix), w.Unlisted[0])
		}
		if len(w.Paths) == 0 {
			return refuse("cannot ship %q: no file in %s matches it", strings.TrimPrefix(w.Text, glob.Quote(prefix)), p.dir)
		}
		for _, found := range w.Paths {
			if err := p.add(strings.TrimPrefix(found, prefix)); err != nil {
				return err
			}
		}
	}
	return nil
}

// add adds a name, and all that is below it.
func (p packer) add(name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	name, err := p.reach(path.Clean(name))
	if err != nil || p.listed[name] || name != "." && p.entries[name].kind != kindDir {
		return err
	}
	p.listed[name] = true
	list, err := os.ReadDir(filepath.Join(p.dir, name))
	if err != nil {
		return unreadable(name, err)
	}
	for _, e := range list {
		if err := p.add(path.Join(name, e.Name())); err != nil {
			return err
		}
	}
	return nil
}

// reach adds a name with the directories and links on the way to it. It returns the name that this leads to.
func (p packer) reach(name string) (string, error) {
	if name == "." {
		return name, nil
	}
	parent, err := p.reach(path.Dir(name))
	if err != nil {
		return "", err
	}
	name = path.Join(parent, path.Base(name))
	e, known := p.entries[name]
	if !known {
		if e, err = p.look(name); err != nil {
			return "", err
		}
		if p.entries[name] = e; len(p.entries) > entriesMax {
			return "", errTooMany
		}
	}
	if e.kind == kindLink {
		return p.reach(e.target)
	}
	return name, nil
}

// look makes the entry of a name, but for the size and hash of a file.
func (p packer) look(name string) (entry, error) {
	full := filepath.Join(p.dir, name)
	info, err := os.Lstat(full)
	switch {
	case err != nil:
		return entry{}, unreadable(name, err)
	case info.IsDir():
		return entry{kind: kindDir, name: name}, nil
	case info.Mode().IsRegular() && info.Size() > fileBytesMax:
		return entry{}, refuse("cannot ship %q: it is larger than %d GiB", name, fileBytesMax>>30)
	case info.Mode().IsRegular() && info.Mode()&0o111 != 0:
		return entry{kind: kindProgram, name: name}, nil
	case info.Mode().IsRegular():
		return entry{kind: kindFile, name: name}, nil
	case info.Mode()&fs.ModeSymlink == 0:
		return entry{}, refuse("cannot ship %q: it is a device, a pipe or a socket", name)
	}
	resolved, err := filepath.EvalSymlinks(full)
	if err != nil {
		return entry{}, refuse("cannot ship %q: it is a link that leads to no file", name)
	}
	target, err := filepath.Rel(p.dir, resolved)
	if err != nil || !filepath.IsLocal(target) {
		return entry{}, refuse("cannot ship %q: it is a link that leads out of the directory of the pipeline, to %q", name, resolved)
	}
	return entry{kind: kindLink, name: name, target: target}, nil
}

func unreadable(name string, err error) error {
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		err = failed.Err
	}
	return refuse("cannot ship %q: %v", name, err)
}
