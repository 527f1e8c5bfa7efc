package glob

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/bmatcuk/doublestar/v4"
)

// pathsMax is the most paths that a word may match: a list of them is about 100 MB, and a pattern that names more is a mistake, such
// as /**.
const pathsMax = 1 << 20

// Word is what one word of a pattern matches.
type Word struct {
	Text     string
	Paths    []string        // sorted; also directories, and links that lead nowhere
	Unlisted []*fs.PathError // directories that may have more
}

// Find returns the matches of each word of a pattern. A shell leaves a pattern that matches nothing as it is. So in that case
// a file or directory that is itself called a[1] matches.
func Find(pattern string) ([]Word, error) { return FindFunc(pattern, nil) }

// FindFunc is Find. It calls visit, unless that is nil, before it looks into a directory, which may be missing. It skips the directory
// if visit returns false.
func FindFunc(pattern string, visit func(dir string) bool) ([]Word, error) {
	texts, err := ExpandBraces(pattern)
	if err != nil {
		return nil, err
	}
	var words []Word
	for _, text := range texts {
		w, err := find(text, false, visit)
		if err == nil && w.empty() && strings.ContainsAny(text, `[\`) {
			w, err = find(text, true, visit)
		}
		if err != nil {
			return nil, err
		}
		words = append(words, w)
	}
	if texts[0] != pattern && !slices.ContainsFunc(words, func(w Word) bool { return !w.empty() }) {
		if w, err := find(pattern, true, visit); err == nil && !w.empty() {
			return []Word{w}, nil
		}
	}
	return words, nil
}

// FindIn returns the sorted paths below a directory that match a pattern of the program's own. The directory's name is no pattern.
func FindIn(dir, pattern string) []string {
	w, _ := find(join(Quote(dir), pattern), false, nil)
	return slices.DeleteFunc(w.Paths, func(path string) bool { _, err := os.Lstat(path); return err != nil })
}

func (w Word) empty() bool { return len(w.Paths)+len(w.Unlisted) == 0 }

// walker collects the matches of a word.
type walker struct {
	Word
	asWritten bool // a name that equals its pattern matches, and no other beside it
	visit     func(dir string) bool
}

func find(word string, asWritten bool, visit func(dir string) bool) (Word, error) {
	w, dir := walker{Word{Text: word}, asWritten, visit}, ""
	if strings.HasPrefix(word, "/") {
		dir = "/"
	}
	if err := w.walk(dir, strings.Split(word, "/")); err != nil {
		return Word{}, err
	}
	slices.Sort(w.Paths)
	w.Paths = slices.Compact(w.Paths)
	return w.Word, nil
}

// walk adds what the segments name below dir; "" is the working directory.
func (w *walker) walk(dir string, segs []string) error {
	if len(segs) == 0 {
		return w.add(dir)
	}
	seg, rest := segs[0], segs[1:]
	name, plain := LiteralPrefix(seg)
	if plain && len(rest) == 0 && !w.enter(dir) {
		return nil
	}
	switch {
	case seg == "" && len(rest) > 0: // two slashes are one
		return w.walk(dir, rest)
	case seg == "**" && len(rest) > 0 && rest[0] == "**": // so are two of these, and each would walk the tree for each directory
		return w.walk(dir, rest)
	case seg == "**":
		return w.walkAll(dir, rest)
	case w.asWritten && exists(join(dir, seg)):
		return w.walk(join(dir, seg), rest)
	case plain && len(rest) == 0 && !exists(join(dir, name)): // no listing has shown it
		return nil
	case plain:
		return w.walk(join(dir, name), rest)
	}
	pattern, err := compile(seg)
	if err != nil {
		return err
	}
	for _, e := range w.list(dir) {
		if hidden(e.Name()) && !hidden(name) || !doublestar.MatchUnvalidated(pattern, runes(e.Name())) {
			continue
		}
		if err := w.walk(join(dir, e.Name()), rest); err != nil {
			return err
		}
	}
	return nil
}

// walkAll is walk for ** and then rest: in dir and in every directory below it.
func (w *walker) walkAll(dir string, rest []string) error {
	if len(rest) == 0 {
		rest = []string{"*"}
	}
	if err := w.walk(dir, rest); err != nil {
		return err
	}
	for _, e := range w.list(dir) {
		if e.IsDir() && !hidden(e.Name()) {
			if err := w.walkAll(join(dir, e.Name()), rest); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *walker) add(path string) error {
	if w.Paths = append(w.Paths, path); len(w.Paths) > pathsMax {
		return fmt.Errorf("matches more than %d files", pathsMax)
	}
	return nil
}

func (w *walker) enter(dir string) bool { return w.visit == nil || w.visit(cmp.Or(dir, ".")) }

// list returns the entries of a directory. One that is not there, or is a file, has none.
func (w *walker) list(dir string) []fs.DirEntry {
	if !w.enter(dir) {
		return nil
	}
	entries, err := os.ReadDir(cmp.Or(dir, "."))
	if failed, ok := errors.AsType[*fs.PathError](err); ok && !missing(err) {
		w.Unlisted = append(w.Unlisted, failed)
	}
	return entries
}

// exists is also true where that cannot be told: opening the path says why.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !missing(err)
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
