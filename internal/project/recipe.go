package project

// This file derives the commands that build an environment, and its key, from the files of a project.

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"syscall"

	"weir/internal/base/glob"
)

// NodeModules is the directory in which Node.js looks for packages.
const NodeModules = "node_modules"

const (
	pythonVersionFile = ".python-version"
	// maxLockFileBytes limits a file that is read into memory. The lock file of a large project has a few MiB.
	maxLockFileBytes = 64 << 20
	// archiveTailBytes is how much of a packed package is hashed. Zip and gzip end with the checksums of their contents.
	archiveTailBytes = 64 << 10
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
	// Fallback, if set, runs when Command has failed, and installs less. Check, if set, fails the build if it fails. It runs last, so
	// that a missing interpreter or network is reported as such.
	Fallback, Check Attempt
	// Interpreters names the programs whose versions the result depends on.
	Interpreters []string
	// LockFiles and FurtherInputs have a digest of each file that the result depends on, by its name in the project. The stored
	// versions of roles have LockFiles since release 0.10.0, so a new kind of file belongs in FurtherInputs.
	LockFiles, FurtherInputs map[string]string
	// Obstacle says why the step cannot give a usable environment, or is "".
	Obstacle string
	// CopiesCode means that installing Node.js packages copies one of the project's folders, or applies its patches.
	CopiesCode bool
	// HasInstallScripts means that installing Node.js packages runs a script of the project, which may read any of its files.
	HasInstallScripts bool

	furtherLockFiles []string // those of FurtherInputs that are shipped in spite of ignore rules
}

// An Attempt is a further command of a Step, and what the user is told if it decides the result.
type Attempt struct{ Command, Message string }

// A Recipe has the steps that build an environment. It is empty for a project without one.
type Recipe []Step

// A recipeReader reads the files of a project, and retains the first error.
type recipeReader struct {
	files       fs.FS
	isInstalled map[string]bool // the outputs of a build, which are not among its inputs
	err         error
}

// RecipeOf returns the recipe of the project whose folder is files.
func RecipeOf(files fs.FS, settings Settings) (Recipe, error) {
	r := &recipeReader{files: files}
	_, r.isInstalled = readInstallation(files)
	for _, name := range settings.Lock {
		if !r.has(name) && r.err == nil {
			return nil, fmt.Errorf("lock names %q, which is no file of the project", name)
		}
	}
	var recipe Recipe
	switch {
	case settings.Setup != "":
		recipe = append(recipe, r.setupStep(settings.Setup))
	case r.has(uvLockFile):
		recipe = append(recipe, r.uvStep())
	case r.has(requirementsFile):
		recipe = append(recipe, r.pipStep())
	}
	if settings.Setup == "" && r.npmLockFile() != "" {
		recipe = append(recipe, r.npmStep())
	}
	for i := range recipe {
		r.addLockFiles(&recipe[i], settings.Lock...)
		maps.DeleteFunc(recipe[i].FurtherInputs, func(name, _ string) bool { return recipe[i].LockFiles[name] != "" })
	}
	return recipe, r.err
}

func newStep(tool Tool, command string, interpreters ...string) Step {
	return Step{Tool: tool, Command: command, Interpreters: interpreters,
		LockFiles: make(map[string]string), FurtherInputs: make(map[string]string)}
}

// setupStep returns the step for the key setup, which may use any tool.
func (r *recipeReader) setupStep(command string) Step {
	step := newStep(Setup, command, "python3", "node")
	r.addLockFiles(&step, append(pythonSettingsFiles(), uvLockFile, "uv.toml", packageManifest, packageLockFile)...)
	r.addRequirements(&step)
	r.addUVMembers(&step)
	r.addOtherTools(&step)
	return step
}

func (r *recipeReader) addLockFiles(step *Step, names ...string) {
	maps.Copy(step.LockFiles, r.digests(names))
}

func (r *recipeReader) addFurtherInputs(step *Step, names ...string) {
	maps.Copy(step.FurtherInputs, r.digests(slices.DeleteFunc(slices.Clone(names), r.isOutput)))
}

func (r *recipeReader) addFurtherLockFiles(step *Step, names ...string) {
	r.addFurtherInputs(step, names...)
	step.furtherLockFiles = append(step.furtherLockFiles, names...)
}

func (r *recipeReader) isOutput(name string) bool { return r.isInstalled[name] }

// addArchive adds a wheel or a tarball, if it exists, without reading all of it.
func (r *recipeReader) addArchive(step *Step, name string) {
	info, err := fs.Stat(r.files, name)
	if err != nil || !info.Mode().IsRegular() || r.isOutput(name) {
		return
	}
	file, err := r.files.Open(name)
	if err != nil { // The build reports that, if it needs the file.
		return
	}
	defer file.Close()
	sum := sha256.New()
	fmt.Fprintln(sum, info.Size())
	if reader, ok := file.(io.ReaderAt); ok {
		_, _ = io.Copy(sum, io.NewSectionReader(reader, max(0, info.Size()-archiveTailBytes), archiveTailBytes)) // as for Open
	}
	step.FurtherInputs[name] = fmt.Sprintf("%x", sum.Sum(nil))
}

// findMembers returns the directories that the patterns of a workspace may match. A negated pattern removes none, which costs
// at most a needless build.
func (r *recipeReader) findMembers(patterns []string) (dirs []string) {
	for _, pattern := range patterns {
		alternatives, _ := glob.ExpandBraces(pattern) // The tool reports a malformed pattern.
		for _, alternative := range alternatives {
			if alternative = path.Clean(alternative); fs.ValidPath(alternative) {
				dirs = append(dirs, r.matchDirectories(strings.Split(alternative, "/"))...)
			}
		}
	}
	return dirs
}

// matchDirectories follows the segments of a pattern from the project's folder.
func (r *recipeReader) matchDirectories(segments []string) []string {
	dirs := []string{"."}
	for _, segment := range segments {
		var matched []string
		for i := 0; i < min(len(dirs), maxEntries); i++ {
			switch literal, isLiteral := glob.LiteralPrefix(segment); {
			case isLiteral:
				matched = append(matched, path.Join(dirs[i], literal))
			case segment == "**":
				matched, dirs = append(matched, dirs[i]), append(dirs, r.subdirectories(dirs[i], "*")...)
			default:
				matched = append(matched, r.subdirectories(dirs[i], segment)...)
			}
		}
		dirs = matched
	}
	return dirs
}

func (r *recipeReader) subdirectories(dir, pattern string) (names []string) {
	entries, _ := fs.ReadDir(r.files, dir) // A directory that cannot be listed is not shipped.
	for _, entry := range entries {
		isShipped := entry.Name()[0] != '.' && entry.Name() != NodeModules
		if entry.IsDir() && isShipped && glob.Match(pattern, entry.Name()) {
			names = append(names, path.Join(dir, entry.Name()))
		}
	}
	return names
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

// FurtherInputs returns the Step.FurtherInputs of all steps.
func (r Recipe) FurtherInputs() map[string]string {
	all := make(map[string]string)
	for _, step := range r {
		maps.Copy(all, step.FurtherInputs)
	}
	return all
}

// RequiredFiles returns the names of the lock files, which are shipped in spite of ignore rules.
func (r Recipe) RequiredFiles() (names []string) {
	for _, step := range r {
		names = slices.AppendSeq(names, maps.Keys(step.LockFiles))
		for _, name := range step.furtherLockFiles {
			if step.FurtherInputs[name] != "" {
				names = append(names, name)
			}
		}
	}
	return names
}

// Key returns 24 hex digits that identify the environment. describe returns the path and the version of an interpreter on
// this machine.
func (r Recipe) Key(describe func(interpreter string) string) string {
	sum := sha256.New()
	for _, step := range r {
		fmt.Fprintf(sum, "%q %q %q\n", step.Check.Command+step.Command, step.LockFiles, step.FurtherInputs) // fmt sorts a map.
		for _, interpreter := range step.Interpreters {
			fmt.Fprintf(sum, "%q\n", describe(interpreter))
		}
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:12])
}
