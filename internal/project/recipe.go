package project

// This file derives the commands that build an environment, and its key, from the files of a project.

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// NodeModules is the directory in which Node.js looks for packages.
const NodeModules = "node_modules"

const (
	pythonVersionFile = ".python-version"
	// maxLockFileBytes limits a file that is read into memory. The lock file of a large project has a few MiB.
	maxLockFileBytes = 64 << 20
)

// A Tool is what a Step builds with.
type Tool string

// The tools, by the names that messages use.
const (
	UV    Tool = "uv"
	Pip   Tool = "pip"
	NPM   Tool = "npm"
	Setup Tool = "setup"
)

// A Step is one command of a build. It runs in a copy of the project's files, and fills $WEIR_ENV or node_modules.
type Step struct {
	Tool    Tool
	Command string // for /bin/sh
	// Interpreters names the programs whose versions the result depends on.
	Interpreters []string
	// LockFiles has the SHA-256 of each file that the result depends on, by its name in the project.
	LockFiles map[string]string
	// Obstacle says why the step cannot give a usable environment, or is "".
	Obstacle string
	// CopiesCode means that the step installs a copy of one of the project's folders.
	CopiesCode bool
}

// A Recipe has the steps that build an environment. It is empty for a project without one.
type Recipe []Step

const (
	uvCommand  = `UV_PROJECT_ENVIRONMENT="$WEIR_ENV" uv sync --frozen --no-dev`
	pipCommand = `python3 -m venv "$WEIR_ENV" && "$WEIR_ENV/bin/python" -m pip install --no-input -r requirements.txt`
	pipInstall = `"$WEIR_ENV/bin/python" -m pip install --no-input --no-deps -e .`
	npmCommand = `npm ci --no-audit --no-fund`
)

var (
	buildSystemPattern  = regexp.MustCompile(`(?m)^[ \t]*\[[ \t]*build-system[ \t]*\]`)
	projectTablePattern = regexp.MustCompile(`(?m)^[ \t]*\[[ \t]*project[ \t]*\]`)
)

// A recipeReader reads the files of a project, and retains the first error.
type recipeReader struct {
	files fs.FS
	err   error
}

// RecipeOf returns the recipe of the project whose folder is files.
func RecipeOf(files fs.FS, settings Settings) (Recipe, error) {
	r := &recipeReader{files: files}
	var recipe Recipe
	add := func(step Step, lockFiles ...string) {
		step.LockFiles = r.digests(slices.Concat(lockFiles, settings.Lock))
		recipe = append(recipe, step)
	}
	for _, name := range settings.Lock {
		if !r.has(name) && r.err == nil {
			return nil, fmt.Errorf("lock names %q, which is no file of the project", name)
		}
	}
	pythonFiles := []string{"pyproject.toml", "setup.py", "setup.cfg", pythonVersionFile}
	switch {
	case settings.Setup != "":
		step := Step{Tool: Setup, Command: settings.Setup, Interpreters: []string{"python3", "node"}}
		add(step, slices.Concat(pythonFiles, r.requirementFiles(), []string{"uv.lock", "uv.toml", "package.json", "package-lock.json"})...)
		return recipe, r.err
	case r.has("uv.lock"):
		add(Step{Tool: UV, Command: uvCommand, Interpreters: []string{"python3"}}, append(pythonFiles, "uv.lock", "uv.toml")...)
	case r.has("requirements.txt"):
		add(Step{Tool: Pip, Command: r.pipCommand(), Interpreters: []string{"python3"}}, append(pythonFiles, r.requirementFiles()...)...)
	}
	if r.has("package-lock.json") {
		step, lockFiles := r.npmStep()
		add(step, lockFiles...)
	}
	return recipe, r.err
}

// pipCommand returns the command that installs the requirements, and the project if it is a package.
func (r *recipeReader) pipCommand() string {
	switch pyproject := r.read("pyproject.toml"); {
	case buildSystemPattern.Match(pyproject) || r.has("setup.py"):
		return pipCommand + " && " + pipInstall
	case projectTablePattern.Match(pyproject): // An application has this table too, but may not be installable.
		return pipCommand + " && { " + pipInstall + " || true; }"
	}
	return pipCommand
}

// npmStep returns the step for a package-lock.json. Its lock files include the package.json of each workspace.
func (r *recipeReader) npmStep() (step Step, lockFiles []string) {
	var lock struct {
		Packages map[string]struct {
			Link     bool
			Resolved string
		}
	}
	_ = json.Unmarshal(r.read("package-lock.json"), &lock) // npm reports a malformed file.
	step = Step{Tool: NPM, Command: npmCommand, Interpreters: []string{"node"}}
	for _, name := range slices.Sorted(maps.Keys(lock.Packages)) {
		entry := lock.Packages[name]
		location, isFile := strings.CutPrefix(entry.Resolved, "file:")
		switch manifest := path.Join(location, "package.json"); {
		case !entry.Link && !isFile:
		case !fs.ValidPath(manifest):
			step.Obstacle = fmt.Sprintf("package-lock.json depends on %q, which is outside the project: move it into the folder", location)
		case entry.Link:
			lockFiles = append(lockFiles, manifest)
		case r.has(manifest): // npm's setting install-links
			step.CopiesCode = true
		}
	}
	return step, append(lockFiles, "package.json", "package-lock.json")
}

func (r *recipeReader) has(name string) bool { return len(r.digests([]string{name})) > 0 }

// read returns nil for a missing file.
func (r *recipeReader) read(name string) []byte {
	text, _, err := readOptionalFile(r.files, name)
	if r.err == nil {
		r.err = err
	}
	return text
}

// digests hashes those of the named files that exist.
func (r *recipeReader) digests(names []string) map[string]string {
	digests := make(map[string]string)
	for _, name := range names {
		if text, found, err := readOptionalFile(r.files, name); found {
			digests[name] = fmt.Sprintf("%x", sha256.Sum256(text))
		} else if r.err == nil {
			r.err = err
		}
	}
	return digests
}

// readOptionalFile reads a regular file. Any other kind counts as missing.
func readOptionalFile(files fs.FS, name string) (text []byte, found bool, err error) {
	info, err := fs.Stat(files, name)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR), err == nil && !info.Mode().IsRegular():
		return nil, false, nil
	case err != nil:
		return nil, false, err
	case info.Size() > maxLockFileBytes:
		return nil, false, fmt.Errorf("%s has more than %d MiB", name, maxLockFileBytes>>20)
	}
	text, err = fs.ReadFile(files, name)
	return text, err == nil, err
}

// Without returns the recipe without the steps of the given tools.
func (r Recipe) Without(tools ...Tool) Recipe {
	return slices.DeleteFunc(slices.Clone(r), func(step Step) bool { return slices.Contains(tools, step.Tool) })
}

// LockFiles returns the Step.LockFiles of all steps.
func (r Recipe) LockFiles() map[string]string {
	all := make(map[string]string)
	for _, step := range r {
		maps.Copy(all, step.LockFiles)
	}
	return all
}

// Key returns 24 hex digits that identify the environment. describe returns the path and the version of an interpreter on
// this machine.
func (r Recipe) Key(describe func(interpreter string) string) string {
	sum := sha256.New()
	for _, step := range r {
		fmt.Fprintf(sum, "%q %q\n", step.Command, step.LockFiles) // fmt sorts a map.
		for _, interpreter := range step.Interpreters {
			fmt.Fprintf(sum, "%q\n", describe(interpreter))
		}
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:12])
}
