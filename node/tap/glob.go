package tap

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"weir/node/spec"
	"weir/stream"
)

// Glob is a tap that reads every file that matches one of the patterns, sorted by path, each once. The files are one
// partition, or up to 64 of a shared tap. It skips directories and the outputs of the pipeline. It also skips, with a
// warning, what could block for ever: named pipes, sockets and devices that only a pattern names.
//
// Patterns are those of a shell: `*`, `?` and `[a-z]` within a name, `**` for any number of directories, also none.
// Names that begin with a dot match only a pattern that does, and `**` follows no symbolic links. The tap looks for
// the files when it is opened; it is an error if there is none, unless they are watched.
func Glob(patterns []string, cfg Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap glob: %w", err)
	}
	if len(patterns) == 0 {
		return nil, errors.New("tap glob: there is no pattern")
	}
	for _, p := range patterns {
		if err := spec.CheckGlob(p); err != nil {
			return nil, fmt.Errorf("tap glob %q: %w", p, err)
		}
	}
	name := strings.Join(patterns, " ")
	if len(name) > nameBytesMax {
		name = fmt.Sprintf("%s and %d more, %08x", patterns[0], len(patterns)-1, crc32.ChecksumIEEE([]byte(name)))
	}
	cfg.planned = true
	return &filesTap{scope: scope{cfg.Shared, true}, cfg: cfg, partition: name, patterns: patterns, shelf: shelf{dir: cfg.LedgerDir}}, nil
}

// nameBytesMax is the longest list of patterns that names a partition, in bytes. The log has the name in each checkpoint.
const nameBytesMax = 1 << 10

// errNoMatch is what is wrong with a pattern that names nothing.
var errNoMatch = errors.New("matches no file")

// filesMax is the most files a glob may name: a list of them is about 100 MB, and a pattern
// that names more is a mistake, such as /**.
const filesMax = 1 << 20

// expand lists the files that match the patterns, sorted. unmatched says that a pattern matches none.
func expand(patterns []string) (paths []string, unmatched, err error) {
	all := matched{}
	for _, p := range patterns {
		dir, rest := "", p
		if strings.HasPrefix(p, "/") {
			dir, rest = "/", strings.TrimLeft(p, "/")
		}
		found := matched{}
		if err := walk(dir, strings.Split(rest, "/"), found); err != nil {
			return nil, nil, fmt.Errorf("glob %q: %w", p, err)
		}
		if len(found) == 0 && unmatched == nil {
			unmatched = fmt.Errorf("glob %q %w", p, errNoMatch)
		}
		maps.Copy(all, found)
	}
	return slices.Sorted(maps.Keys(all)), unmatched, nil
}

// matched is the paths that a pattern names.
type matched map[string]bool

// walk adds to found the files below dir ("" is the working directory) that the segments name.
func walk(dir string, segs []string, found matched) error {
	seg, rest := segs[0], segs[1:]
	switch {
	case seg == "" && len(rest) > 0: // two slashes are one
		return walk(dir, rest, found)
	case seg == "**" && len(rest) > 0 && rest[0] == "**": // so are two of these, and each would walk the tree for each directory
		return walk(dir, rest, found)
	case seg == "**":
		return walkAll(dir, rest, found)
	case !strings.ContainsAny(seg, `*?[\`):
		return step(join(dir, seg), rest, found)
	}
	entries, err := readDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if hidden(e.Name()) && !hidden(seg) {
			continue
		}
		if ok, _ := path.Match(seg, e.Name()); !ok { // the pattern was checked
			continue
		}
		if err := step(join(dir, e.Name()), rest, found); err != nil {
			return err
		}
	}
	return nil
}

// walkAll is walk for `**` and then rest: in dir and in every directory below it.
func walkAll(dir string, rest []string, found matched) error {
	if len(rest) == 0 {
		rest = []string{"*"}
	}
	if err := walk(dir, rest, found); err != nil {
		return err
	}
	entries, err := readDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.IsDir() && !hidden(e.Name()) {
			if err := walkAll(join(dir, e.Name()), rest, found); err != nil {
				return err
			}
		}
	}
	return nil
}

// step goes on with rest below name; with none left, name is found, if it is a file.
func step(name string, rest []string, found matched) error {
	if len(rest) > 0 {
		return walk(name, rest, found)
	}
	info, err := os.Lstat(name)
	if missing(err) {
		return nil
	}
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		info, err = os.Stat(name) // a link that leads nowhere is found too: reading it says so, as `cat` would
	}
	if err == nil && info.IsDir() {
		return nil
	}
	if found[name] = true; len(found) > filesMax {
		return fmt.Errorf("matches more than %d files", filesMax)
	}
	return nil
}

// readDir lists a directory; one that is not there, or is a file, has no entries.
func readDir(dir string) ([]fs.DirEntry, error) {
	if dir == "" {
		dir = "."
	}
	entries, err := os.ReadDir(dir)
	if missing(err) {
		return nil, nil
	}
	return entries, err
}

func missing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

func hidden(name string) bool { return strings.HasPrefix(name, ".") }

func join(dir, name string) string {
	if dir == "" || strings.HasSuffix(dir, "/") {
		return dir + name
	}
	return dir + "/" + name
}
