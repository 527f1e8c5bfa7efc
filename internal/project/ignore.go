package project

// This file applies Git's rules for ignored files. The .gitignore files count in any folder. Only Git knows where a repository
// keeps its other patterns, and which files it tracks, so those count if Git is installed and works.

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/git-pkgs/gitignore"
)

// gitTimeout bounds one call of Git, which reads at most its index.
const gitTimeout = time.Minute

// ignoreRules collects the patterns during the walk of a project. A later pattern overrides an earlier one, so they are added in
// Git's order: the global file, info/exclude, and then each .gitignore from the top.
type ignoreRules struct {
	dir        string
	repoPrefix string // the path of dir in its repository, to which the names in matcher are relative
	matcher    *gitignore.Matcher
	tracked    map[string]bool // by name in the project; also has the directories above tracked files
	foldsCase  bool            // the repository has core.ignoreCase, so that patterns and names are in lower case
}

// newIgnoreRules returns the rules that apply from above dir, up to the top of its repository.
func newIgnoreRules(dir string) (*ignoreRules, error) {
	r := &ignoreRules{dir: dir, matcher: gitignore.New(""), tracked: make(map[string]bool)}
	var parents []string
	for parent := dir; !isRepository(parent); {
		if parent == filepath.Dir(parent) {
			return r, nil
		}
		parent = filepath.Dir(parent)
		parents = slices.Insert(parents, 0, parent)
	}
	if len(parents) == 0 {
		return r, nil
	}
	r.repoPrefix, _ = filepath.Rel(parents[0], dir) // Both paths are absolute.
	r.addRepository(".", "")
	for _, parent := range parents {
		scope, _ := filepath.Rel(parents[0], parent)
		if err := r.addFile(filepath.Join(parent, ".gitignore"), scope); err != nil {
			return nil, err
		}
	}
	// A project without a tracked file that .gitignore names completely is no part of that repository.
	if len(r.tracked) == 0 && r.matcher.MatchPath(r.fold(r.repoPrefix), true) {
		r.matcher = gitignore.New("")
		r.addRepository(".", "")
	}
	return r, nil
}

func isRepository(dir string) bool { return exists(filepath.Join(dir, ".git")) }

// enterDirectory adds the rules of one of the project's directories, which may be a repository of its own.
func (r *ignoreRules) enterDirectory(name string) error {
	dir, scope := filepath.Join(r.dir, name), filepath.Join(r.repoPrefix, name)
	if isRepository(dir) {
		r.addRepository(name, scope)
	}
	return r.addFile(filepath.Join(dir, ".gitignore"), scope)
}

// addFile adds the patterns of a .gitignore, whose directory is scope in the repository.
func (r *ignoreRules) addFile(path, scope string) error {
	text, _, err := readOptionalFile(os.DirFS(filepath.Dir(path)), filepath.Base(path))
	r.addPatterns(text, path, scope)
	return err
}

func (r *ignoreRules) addPatterns(text []byte, path, scope string) {
	if scope == "." {
		scope = ""
	}
	r.matcher.AddPatternsWithSource([]byte(r.fold(string(text))), r.fold(scope), strings.TrimPrefix(path, r.dir+"/"))
}

// addRepository adds what Git knows in the project's directory called name. scope is the top of that repository.
func (r *ignoreRules) addRepository(name, scope string) {
	dir := filepath.Join(r.dir, name)
	tracked, err := runGit(dir, "ls-files", "-z", "--cached")
	if err != nil {
		return
	}
	if name == "." { // No pattern has been added yet.
		value, _ := runGit(dir, "config", "--bool", "--get", "core.ignoreCase") // fails if the key is not set
		r.foldsCase = value == "true"
	}
	for file := range strings.SplitSeq(tracked, "\x00") {
		for file = r.fold(filepath.Join(name, file)); file != "." && !r.tracked[file]; file = filepath.Dir(file) {
			r.tracked[file] = true
		}
	}
	for _, path := range findExcludeFiles(dir) {
		text, _, _ := readOptionalFile(os.DirFS(filepath.Dir(path)), filepath.Base(path)) // Git skips an unreadable one too.
		if scope == "" && len(r.tracked) == 0 {
			text = withoutPatternsFor(r.fold(r.repoPrefix), []byte(r.fold(string(text))))
		}
		r.addPatterns(text, path, scope)
	}
}

// withoutPatternsFor blanks the patterns that ignore a directory completely, as a repository in a home directory may do.
func withoutPatternsFor(dir string, text []byte) (kept []byte) {
	for line := range bytes.Lines(text) {
		alone := gitignore.New("")
		if alone.AddPatterns(line, ""); alone.MatchPath(dir, true) {
			line = []byte("\n")
		}
		kept = append(kept, line...)
	}
	return kept
}

// findExcludeFiles returns the absolute paths of the user's global ignore file and of the repository's info/exclude.
func findExcludeFiles(dir string) (paths []string) {
	global, err := runGit(dir, "config", "--path", "--get", "core.excludesFile")
	if err != nil { // The key is not set.
		global = filepath.Join(cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(os.Getenv("HOME"), ".config")), "git", "ignore")
	}
	local, _ := runGit(dir, "rev-parse", "--git-path", "info/exclude") // "" names no file.
	top := dir
	for !isRepository(top) && top != filepath.Dir(top) {
		top = filepath.Dir(top)
	}
	return []string{absoluteIn(top, global), absoluteIn(dir, local)}
}

func absoluteIn(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// runGit returns the output of a command that only reads.
func runGit(dir string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), gitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "git", append([]string{"-c", "core.fsmonitor="}, args...)...) // That key can name a program.
	cmd.Dir, cmd.WaitDelay = dir, time.Second
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(variable string) bool { // A hook gets these for its own repository.
		name, _, _ := strings.Cut(variable, "=")
		return name == "GIT_DIR" || name == "GIT_WORK_TREE" || name == "GIT_INDEX_FILE"
	})
	out, err := cmd.Output()
	return strings.TrimSuffix(string(out), "\n"), err
}

// match returns the pattern that ignores an entry of the project, as a clause that follows "because". The result is "" if there
// is none.
func (r *ignoreRules) match(name string, isDir bool) string {
	name = r.fold(filepath.Join(r.repoPrefix, name))
	if isDir {
		name += "/"
	}
	if result := r.matcher.MatchDetail(name); result.Ignored {
		return fmt.Sprintf("line %d of %s has %q", result.Line, result.Source, result.Pattern)
	}
	return ""
}

// isTracked reports whether Git tracks an entry of the project, or a file below it.
func (r *ignoreRules) isTracked(name string) bool { return r.tracked[r.fold(name)] }

func (r *ignoreRules) fold(text string) string {
	if r.foldsCase {
		return strings.ToLower(text)
	}
	return text
}
