package project

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// sinkRecordPatterns match the hidden files that file sinks keep beside their output. A user's .weir.yaml is none of them.
var sinkRecordPatterns = []string{".*.seen", ".weir.[0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f]*"}

// ExcludeSinkRecords keeps the hidden files of file sinks out of `git status`, if the absolute path output is in a repository.
// It adds their patterns to the repository's info/exclude, which is never committed, unlike a .gitignore.
func ExcludeSinkRecords(output string) error {
	top := resolveLinks(output)
	for !isRepository(top) {
		if top == filepath.Dir(top) {
			return nil
		}
		top = filepath.Dir(top)
	}
	path, err := runGit(top, "rev-parse", "--git-path", "info/exclude")
	if err != nil {
		return err
	}
	path = absoluteIn(top, path)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.MkdirAll(filepath.Dir(path), 0o777)
	}
	present := strings.Fields(string(text))
	missing := slices.DeleteFunc(slices.Clone(sinkRecordPatterns), func(pattern string) bool { return slices.Contains(present, pattern) })
	if err != nil || len(missing) == 0 {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
	if err != nil {
		return err
	}
	_, err = f.WriteString("\n# The hidden files that weir keeps beside its outputs\n" + strings.Join(missing, "\n") + "\n")
	return errors.Join(err, f.Close())
}

// resolveLinks returns where the longest part of an absolute path that exists really is.
func resolveLinks(path string) string {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		if resolved, err := filepath.EvalSymlinks(path); err == nil {
			return resolved
		}
	}
	return path
}
