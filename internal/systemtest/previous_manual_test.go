package systemtest

// This file checks that a program which follows the previous release's manual still works. It takes that manual and its
// examples from Git, applies the changelog's upgrade steps, and runs them with the current code.

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// An upgradeEdit is what an upgrade step makes a user change in one file of the previous release.
type upgradeEdit struct {
	step           string // words of the step in the changelog's newest section
	file, from, to string
}

// upgradeEdits lists the only exceptions that TestPreviousManual allows. Empty it after each release.
var upgradeEdits = []upgradeEdit{}

// manualGoPrograms has the patterns of the Go programs that the manual shows or links to. Each directory is one package.
var manualGoPrograms = []string{
	"example_test.go", "examples/library/*.go", "mapreduce/mapreduce_test.go", "node/example*_test.go", "stream/example*_test.go",
}

// releaseHeadingPattern matches the changelog's heading of a release. Group 1 is its commit.
var releaseHeadingPattern = regexp.MustCompile(`(?m)^## [0-9.]+ \(commit ([0-9a-f]+)\)$`)

func TestPreviousManual(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "git", "tar", "go")
	parallelUnlessMeasuring(t)
	root := checkOutPreviousManual(t)
	pages := readDocPagesIn(t, root)
	t.Run("commands", func(t *testing.T) { checkConsoleBlocks(t, pages) })
	t.Run("pipeline files", func(t *testing.T) { lintDocPages(t, pages) })
	t.Run("examples", func(t *testing.T) { runExampleTests(t, root) })
	t.Run("Go programs", func(t *testing.T) { runGoExamples(t, root) })
	current := groupSnippets(readDocPages(t))
	for name, snippets := range groupSnippets(pages) {
		usesExamples := slices.ContainsFunc(snippets, func(s snippet) bool { return strings.Contains(s.script, "examples") })
		if usesExamples || !slices.Equal(snippets, current[name]) { // The tests of the current manual run the others.
			t.Run(name, func(t *testing.T) { runSnippetGroup(t, root, name, snippets) })
		}
	}
}

// checkOutPreviousManual returns a directory with the newest release of the changelog, after upgradeEdits.
func checkOutPreviousManual(t *testing.T) string {
	changelog, err := os.ReadFile(filepath.Join(repoRoot, "CHANGELOG.md"))
	if err != nil {
		t.Fatal(err)
	}
	heading := releaseHeadingPattern.FindSubmatch(changelog)
	if heading == nil {
		t.Fatal("the changelog names the commit of no release")
	}
	root := t.TempDir()
	mustRunInRepo(t, "sh", "-c", `git archive "$0" | tar -x -C "$1"`, string(heading[1]), root)

	unreleased, _, _ := strings.Cut(string(changelog), string(heading[0]))
	_, steps, _ := strings.Cut(strings.Join(strings.Fields(unreleased), " "), "### Upgrade from ")
	for _, edit := range upgradeEdits {
		if !strings.Contains(steps, edit.step) {
			t.Errorf("the changelog has no upgrade step %q", edit.step)
		}
		path := filepath.Join(root, edit.file)
		text, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(text), edit.from) {
			t.Fatalf("the release's %s lacks %q (%v)", edit.file, edit.from, err)
		}
		if err := os.WriteFile(path, []byte(strings.ReplaceAll(string(text), edit.from, edit.to)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

// runGoExamples compiles the manualGoPrograms below root against the current packages, and runs their examples. An overlay
// puts them into this module, since a module of their own would compile all of weir again.
func runGoExamples(t *testing.T, root string) {
	module, err := filepath.Abs(repoRoot)
	if err != nil {
		t.Fatal(err)
	}
	for _, pattern := range manualGoPrograms {
		dir, scratch := filepath.Join(module, "previous"), t.TempDir()
		files, _ := filepath.Glob(filepath.Join(root, pattern)) // The patterns are valid.
		replacements := make(map[string]string)
		for _, file := range files {
			replacements[filepath.Join(dir, filepath.Base(file))] = file
		}
		overlay, program := filepath.Join(scratch, "overlay.json"), filepath.Join(scratch, "test")
		text, _ := json.Marshal(map[string]any{"Replace": replacements}) // cannot fail for these types
		if err := os.WriteFile(overlay, text, 0o600); err != nil {
			t.Fatal(err)
		}
		mustRunInRepo(t, "go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", program, dir)
		if out := mustRunInRepo(t, program, "-test.v", "-test.run", "^Example"); !strings.Contains(out, "--- PASS: Example") {
			t.Errorf("%s has run no example:\n%s", pattern, out)
		}
	}
}

// mustRunInRepo runs a command that must succeed in repoRoot, and returns its output.
func mustRunInRepo(t *testing.T, name string, args ...string) string {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = repoRoot
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}
