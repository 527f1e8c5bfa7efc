// Apicheck compares the exported Go API of the working directory with that of earlier releases, and fails on breaking
// changes. It is run by .ci/api:
//
//	apicheck EXCEPTIONS NUMBER=COMMIT...
//
// Each NUMBER=COMMIT gives the version number of a release and its Git commit. EXCEPTIONS is a file that lists accepted
// changes, one per line, as a version number, a space, and the summary that apicheck prints for the change.
//
// A type may move to any package and take any name, as long as an alias preserves its released name. Go's apidiff tool is
// not used because it would report that as a change. Apicheck type-checks only the declarations in a release's source, so
// the release need not compile.
package main

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) < 2 {
		return errors.New("usage: apicheck EXCEPTIONS NUMBER=COMMIT [NUMBER=COMMIT...]")
	}
	exceptions, err := readExceptions(args[0])
	if err != nil {
		return err
	}
	var versions []string
	var releases []fs.FS
	for _, arg := range args[1:] {
		version, commit, _ := strings.Cut(arg, "=")
		files, err := sourcesAtCommit(commit)
		if err != nil {
			return err
		}
		versions = append(versions, version)
		releases = append(releases, files)
	}
	cur, old, err := loadAPIs(os.DirFS("."), releases...)
	if err != nil {
		return err
	}
	var problems []string
	for i, version := range versions {
		for _, c := range findBreakingChanges(old[i], cur) {
			line := version + " " + c.summary
			if !exceptions[line] {
				problems = append(problems, line+c.detail)
			}
			delete(exceptions, line)
		}
	}
	if len(problems) > 0 {
		problems = append(problems, "These changes break programs written against a release. Deprecate and forward instead.")
	}
	// Any remaining exception matched no change, and is stale.
	for _, line := range slices.Sorted(maps.Keys(exceptions)) {
		problems = append(problems, fmt.Sprintf("%s: remove %q, which is no longer true", args[0], line))
	}
	if len(problems) > 0 {
		return errors.New(strings.Join(problems, "\n"))
	}
	return nil
}

// readExceptions returns the lines of a file that are neither empty nor comments.
func readExceptions(path string) (map[string]bool, error) {
	text, err := os.ReadFile(path)
	lines := map[string]bool{}
	for line := range strings.SplitSeq(string(text), "\n") {
		if line != "" && !strings.HasPrefix(line, "#") {
			lines[line] = true
		}
	}
	return lines, err
}

// sourcesAtCommit returns the non-test Go sources of a Git commit, as an in-memory file system.
func sourcesAtCommit(commit string) (fs.FS, error) {
	archive, err := commandOutput("git", "archive", "--format=zip", "-0", commit, "*.go", "*go.mod", ":!*_test.go")
	if err != nil {
		return nil, err
	}
	return zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
}

func commandOutput(program string, args ...string) ([]byte, error) {
	cmd := exec.Command(program, args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", program, args[0], err)
	}
	return out, nil
}
