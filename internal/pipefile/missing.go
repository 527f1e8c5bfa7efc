package pipefile

// When a shipped role fails for want of something, only the calling machine knows whether that exists there, and why it was not
// shipped. This file finds the name in the error of Python, Node.js or a Unix tool, and words the advice. Nothing else depends on it.

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"weir/internal/base/glob"
	"weir/internal/project"
)

var (
	missingPythonModulePattern = regexp.MustCompile(`No module named '([\w.]+)'|cannot import name '(\w+)' from '([\w.]+)'`)
	missingNodeModulePattern   = regexp.MustCompile(`Cannot find (?:module|package) '([^']+)'`)
	missingFilePattern         = regexp.MustCompile(`[Nn]o such file or directory(?:, \w+|:) '([^']+)'|([^\s:']+)'?: (?:No such file|not found)`)
	// workingCopyPattern matches the root of a node's working copy, at the start of a path.
	workingCopyPattern = regexp.MustCompile(`^/.*/work/[A-Z2-7]{26}/`)
	wordPattern        = regexp.MustCompile(`\w+`)
)

// A missingExplainer compares what other nodes lack with this machine's files.
type missingExplainer struct {
	*File
	listing   func() project.Listing // empty without a project
	isShipped func() map[string]bool // what the roles name, relative to Dir
}

// ExplainMissing returns a sentence for each file, package or variable of .env that the errors of shipped roles say is missing.
func (f *File) ExplainMissing(errors []string) (advice []string) {
	e := missingExplainer{File: f, isShipped: sync.OnceValue(f.requiredNames), listing: sync.OnceValue(func() (listing project.Listing) {
		if f.HasProject() {
			listing, _, _ = f.listProject() // Shipping has reported the error.
		}
		return listing
	})}
	for _, text := range errors {
		sentence := cmp.Or(e.explainPythonModule(text), e.explainNodeModule(text), e.explainFile(text), e.explainVariable(text))
		if sentence != "" && !slices.Contains(advice, sentence) {
			advice = append(advice, sentence)
		}
	}
	return advice
}

// requiredNames returns the set of the files that are shipped because some role requires them.
func (f *File) requiredNames() map[string]bool {
	names := make(map[string]bool)
	for role := range f.Roles {
		for _, pattern := range f.RequiredFiles(role) {
			for _, name := range f.expandPattern(pattern) {
				names[name] = true
			}
		}
	}
	return names
}

// lastMatch returns the groups of the last match, which in a chain of exceptions belongs to the one that was not caught.
func lastMatch(pattern *regexp.Regexp, text string) []string {
	if matches := pattern.FindAllStringSubmatch(text, -1); matches != nil {
		return matches[len(matches)-1]
	}
	return nil
}

func (e missingExplainer) explainPythonModule(text string) string {
	match := lastMatch(missingPythonModulePattern, text)
	if match == nil {
		return ""
	}
	module := cmp.Or(match[1], match[3]+"."+match[2])
	advice, exists := e.explainImport(strings.ReplaceAll(module, ".", "/"), ".py", "")
	if exists || strings.Contains(module, ".") {
		return advice
	}
	return e.explainPackage(module)
}

func (e missingExplainer) explainNodeModule(text string) string {
	match := lastMatch(missingNodeModulePattern, text)
	if match == nil {
		return ""
	}
	if name := match[1]; filepath.IsAbs(name) {
		return e.explainPath(name)
	} else if !strings.HasPrefix(name, ".") {
		return e.explainPackage(name)
	}
	advice, _ := e.explainImport(match[1], ".js", ".json", ".node", "")
	return advice
}

func (e missingExplainer) explainPackage(name string) string {
	if e.HasProject() {
		return fmt.Sprintf("a node lacks the package %q: add it to the project's dependencies, not as one for development, and to their lock file", name)
	}
	return fmt.Sprintf("a node lacks the package %q: install it there, or set project, so that each node installs your lock file", name)
}

// explainImport looks for a module in each directory that it may have been imported from.
func (e missingExplainer) explainImport(module string, suffixes ...string) (advice string, exists bool) {
	dirs := e.moduleRoots()
	for _, role := range slices.Sorted(maps.Keys(e.Roles)) {
		dirs = append(dirs, filepath.Dir(e.relativeProgram(role)))
	}
	for _, entry := range e.listing().Entries {
		dirs = append(dirs, filepath.Join(e.project.Dir, filepath.Dir(entry.Name)))
	}
	for _, dir := range slices.Compact(dirs) {
		for _, suffix := range suffixes {
			name := filepath.Join(dir, module+suffix)
			if _, err := os.Stat(filepath.Join(e.Dir, name)); err != nil {
				continue
			}
			if advice, exists = e.explainPath(name), true; advice != "" {
				return advice, true
			}
		}
	}
	return "", exists
}

func (e missingExplainer) explainFile(text string) string {
	if match := lastMatch(missingFilePattern, text); match != nil {
		return e.explainPath(cmp.Or(match[1], match[2]))
	}
	return ""
}

// explainPath returns "" unless this machine has the entry and has not shipped it. name is relative to Dir, or in a working copy.
func (e missingExplainer) explainPath(name string) string {
	if root := workingCopyPattern.FindString(name); root != "" {
		name, _ = filepath.Rel(e.Dir, filepath.Join(e.bundleRoot(), name[len(root):])) // Both paths are absolute.
	}
	name = filepath.Clean(name)
	if _, err := os.Lstat(filepath.Join(e.Dir, name)); err != nil || filepath.IsAbs(name) || e.isShipped()[name] {
		return ""
	}
	inProject, isInProject := e.nameInProject(name)
	rule, remedy := "without project, weir ships only what the roles name", fmt.Sprintf("add files: [%q]", glob.Quote(name))
	switch {
	case isInProject:
		if rule = e.listing().RuleAgainst(inProject); rule == "" {
			return ""
		}
	case !filepath.IsLocal(name):
		rule, remedy = "it is outside the shipped folder", "set project to a folder that contains it"
	case e.HasProject():
		rule = "it is outside the project"
	}
	switch {
	case e.isInputOrOutput(name):
		rule, remedy = "it is input or output of the run", "give the role a copy under another name"
	case filepath.Base(name) == ".env":
		remedy = "pass each variable that the role needs, as in env: {NAME: '${NAME}'}"
	}
	return fmt.Sprintf("%q is not shipped, because %s: %s", name, rule, remedy)
}

// explainVariable looks for a variable of .env that no role passes on. Settings libraries report its name in lower case.
func (e missingExplainer) explainVariable(text string) string {
	dirs := []string{e.Dir}
	if e.HasProject() {
		dirs = append(dirs, filepath.Join(e.Dir, e.project.Dir))
	}
	words := wordPattern.FindAllString(text, -1)
	for _, dir := range slices.Compact(dirs) {
		values, _ := newVariableSources(dir, e.overrides).readDotEnv(filepath.Join(dir, ".env")) // The file may be meant for another tool.
		for _, name := range slices.Sorted(maps.Keys(values)) {
			isMentioned := slices.Contains(words, name) || strings.Contains(name, "_") && slices.Contains(words, strings.ToLower(name))
			if !isMentioned || e.passesVariable(name) {
				continue
			}
			advice := fmt.Sprintf("other nodes do not get %s from .env, which is not shipped: give the role env: {%[1]s: '${%[1]s}'}", name)
			if dir != e.Dir {
				advice += ", and set the variable in the .env beside the pipeline file"
			}
			return advice
		}
	}
	return ""
}

// passesVariable reports whether some role sets a variable for its program.
func (f *File) passesVariable(name string) bool {
	for _, r := range f.Roles {
		if _, isSet := r.Env[name]; isSet {
			return true
		}
	}
	return false
}
