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

// maxPaths is the most paths that a pattern may match, counted separately for each alternative in its braces. A list of
// that many takes about 100 MB, and a pattern that matches more, such as /**, is a mistake.
const maxPaths = 1 << 20

// WordMatches holds the matches of one word. As in a shell, the words of a pattern are the results of expanding its
// braces: *.{csv,tsv} has the words *.csv and *.tsv.
type WordMatches struct {
	Text     string          // the word itself
	Paths    []string        // sorted; includes directories and dangling symbolic links
	Unlisted []*fs.PathError // directories that could not be listed, and may hold further matches
}

// Find searches the file system for a shell pattern, such as the path of a file tap, and returns the matches of each
// word of the pattern.
//
// A shell leaves a pattern that matches nothing unchanged. Find imitates that by retrying such a pattern literally, so
// a[1] matches a file or directory that is really named "a[1]".
func Find(pattern string) ([]WordMatches, error) { return FindFunc(pattern, nil) }

// FindFunc is like Find, but calls filterDir, if it is not nil, before it reads a directory. The directory need not
// exist. If filterDir returns false, the directory is skipped.
func FindFunc(pattern string, filterDir func(dir string) bool) ([]WordMatches, error) {
	texts, err := ExpandBraces(pattern)
	if err != nil {
		return nil, err
	}
	var words []WordMatches
	for _, text := range texts {
		w, err := findWord(text, false, filterDir)
		if err == nil && w.isEmpty() && strings.ContainsAny(text, `[\`) {
			w, err = findWord(text, true, filterDir) // Retry, in case the [ or \ is part of a file's name.
		}
		if err != nil {
			return nil, err
		}
		words = append(words, w)
	}
	// If no expanded word matched, the braces may be part of a file name.
	if texts[0] != pattern && !slices.ContainsFunc(words, func(w WordMatches) bool { return !w.isEmpty() }) {
		if w, err := findWord(pattern, true, filterDir); err == nil && !w.isEmpty() {
			return []WordMatches{w}, nil
		}
	}
	return words, nil
}

// FindIn returns the sorted paths under dir that match pattern. dir is taken literally. Errors are ignored, so the
// pattern should come from weir's own code and not from a user.
func FindIn(dir, pattern string) []string {
	w, _ := findWord(joinPath(Quote(dir), pattern), false, nil)
	// Drop the paths whose existence findWord could not determine.
	return slices.DeleteFunc(w.Paths, func(path string) bool { _, err := os.Lstat(path); return err != nil })
}

// FindWithHidden returns the paths that pattern would match if wildcards also matched hidden names. Errors are ignored.
func FindWithHidden(pattern string) (paths []string) {
	words, _ := ExpandBraces(pattern)
	for _, word := range words {
		w, _ := (&walker{WordMatches: WordMatches{Text: word}, matchesHidden: true}).find()
		paths = append(paths, w.Paths...)
	}
	return paths
}

func (w WordMatches) isEmpty() bool { return len(w.Paths)+len(w.Unlisted) == 0 }

// walker walks the directory tree and collects the matches of one word.
type walker struct {
	WordMatches
	// preferLiteral makes a path segment match only the file of exactly that name, if there is one.
	preferLiteral bool
	filterDir     func(dir string) bool // see FindFunc; may be nil
	matchesHidden bool                  // see FindWithHidden
}

// findWord returns the matches of one word. See walker for preferLiteral.
func findWord(word string, preferLiteral bool, filterDir func(dir string) bool) (WordMatches, error) {
	return (&walker{WordMatches: WordMatches{Text: word}, preferLiteral: preferLiteral, filterDir: filterDir}).find()
}

func (w *walker) find() (WordMatches, error) {
	dir := ""
	if strings.HasPrefix(w.Text, "/") {
		dir = "/"
	}
	if err := w.walk(dir, strings.Split(w.Text, "/")); err != nil {
		return WordMatches{}, err
	}
	slices.Sort(w.Paths)
	w.Paths = slices.Compact(w.Paths)
	return w.WordMatches, nil
}

// walk adds the paths under dir that match the remaining path segments. An empty dir is the working directory.
func (w *walker) walk(dir string, segs []string) error {
	if len(segs) == 0 {
		return w.addMatch(dir)
	}
	seg, rest := segs[0], segs[1:]
	prefix, isLiteral := LiteralPrefix(seg) // prefix is the unescaped text before the first wildcard.
	if isLiteral && len(rest) == 0 && !w.shouldEnter(dir) {
		return nil
	}
	switch {
	case seg == "" && len(rest) > 0: // Repeated slashes count as one.
		return w.walk(dir, rest)
	case seg == "**" && len(rest) > 0 && rest[0] == "**": // Collapse **/**, which would walk the tree once per directory.
		return w.walk(dir, rest)
	case seg == "**":
		return w.walkRecursive(dir, rest)
	case w.preferLiteral && mayExist(joinPath(dir, seg)):
		return w.walk(joinPath(dir, seg), rest)
	case isLiteral && len(rest) == 0 && !mayExist(joinPath(dir, prefix)): // A literal name did not come from a listing, so check it.
		return nil
	case isLiteral:
		return w.walk(joinPath(dir, prefix), rest)
	}
	pattern, err := compileSegment(seg)
	if err != nil {
		return err
	}
	for _, e := range w.readDir(dir) {
		// A hidden entry matches only if the segment itself begins with a dot. The doublestar library, which does the matching,
		// would treat all bytes that are invalid UTF-8 as the same character, so mapInvalidBytes makes them distinct runes.
		if w.hides(e.Name()) && !isHidden(prefix) || !doublestar.MatchUnvalidated(pattern, mapInvalidBytes(e.Name())) {
			continue
		}
		if err := w.walk(joinPath(dir, e.Name()), rest); err != nil {
			return err
		}
	}
	return nil
}

// walkRecursive handles a ** segment: it matches rest in dir and in every directory below it that is not hidden.
func (w *walker) walkRecursive(dir string, rest []string) error {
	if len(rest) == 0 {
		rest = []string{"*"}
	}
	if err := w.walk(dir, rest); err != nil {
		return err
	}
	for _, e := range w.readDir(dir) {
		if e.IsDir() && !w.hides(e.Name()) {
			if err := w.walkRecursive(joinPath(dir, e.Name()), rest); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *walker) addMatch(path string) error {
	if w.Paths = append(w.Paths, path); len(w.Paths) > maxPaths {
		return fmt.Errorf("matches more than %d files", maxPaths)
	}
	return nil
}

func (w *walker) shouldEnter(dir string) bool {
	return w.filterDir == nil || w.filterDir(cmp.Or(dir, "."))
}

// readDir returns the entries of a directory. A path that is missing or is a file has none. Any other error is
// recorded in Unlisted.
func (w *walker) readDir(dir string) []fs.DirEntry {
	if !w.shouldEnter(dir) {
		return nil
	}
	entries, err := os.ReadDir(cmp.Or(dir, "."))
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok && !isNotExist(err) {
		w.Unlisted = append(w.Unlisted, pathErr)
	}
	return entries
}

// mayExist reports whether path exists. It also returns true if that cannot be determined, so that the caller opens
// the path and reports the real error.
func mayExist(path string) bool {
	_, err := os.Lstat(path)
	return !isNotExist(err)
}

func isNotExist(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

func (w *walker) hides(name string) bool { return !w.matchesHidden && isHidden(name) }

func isHidden(name string) bool { return strings.HasPrefix(name, ".") }

func joinPath(dir, name string) string {
	if dir == "" || strings.HasSuffix(dir, "/") {
		return dir + name
	}
	return dir + "/" + name
}
