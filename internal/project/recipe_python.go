package project

// This file derives the steps for uv and pip.

import (
	"bytes"
	"io/fs"
	"path"
	"regexp"

	"github.com/pelletier/go-toml/v2"
)

const (
	pyprojectFile = "pyproject.toml"
	uvLockFile    = "uv.lock"

	uvCommand  = `UV_PROJECT_ENVIRONMENT="$WEIR_ENV" uv sync --frozen --no-dev`
	pipCommand = `python3 -m venv "$WEIR_ENV" && "$WEIR_ENV/bin/python" -m pip install --no-input -r requirements.txt`
	pipInstall = `"$WEIR_ENV/bin/python" -m pip install --no-input --no-deps -e .`

	// uvLockCheck first leaves out this node's own indexes, since uv takes a lock file from another index for outdated. It must
	// then stay offline, or it would look for private packages on PyPI.
	uvLockCheck = `unset UV_FROZEN; export UV_PROJECT_ENVIRONMENT="$WEIR_ENV"
(unset UV_INDEX UV_DEFAULT_INDEX UV_INDEX_URL UV_EXTRA_INDEX_URL; XDG_CONFIG_HOME="$WEIR_ENV" uv lock --locked --offline) ||
uv lock --locked`
)

// uvLocalSourcePattern matches a package of uv.lock that comes from a path. Group 1 is the path.
var uvLocalSourcePattern = regexp.MustCompile(`(?m)^source = \{ (?:editable|virtual|directory|path) = "([^":]+)" \}`)

// A pyproject has the parts of pyproject.toml that decide the steps.
type pyproject struct {
	BuildSystem *struct{} `toml:"build-system"`
	Project     *struct{}
	Tool        struct {
		Poetry struct {
			PackageMode *bool `toml:"package-mode"`
		}
		UV struct{ Workspace struct{ Members []string } }
	}
}

func (r *recipeReader) readPyproject() (p pyproject) {
	_ = toml.Unmarshal(bytes.TrimPrefix(r.read(pyprojectFile), utf8Mark), &p) // The build reports a malformed file.
	return p
}

// pythonManifests returns the files that may describe the package in dir.
func pythonManifests(dir string) []string {
	return []string{path.Join(dir, pyprojectFile), path.Join(dir, "setup.py"), path.Join(dir, "setup.cfg")}
}

func pythonSettingsFiles() []string { return append(pythonManifests("."), pythonVersionFile) }

func (r *recipeReader) uvStep() Step {
	step := newStep(UV, uvCommand, "python3")
	step.Check = Attempt{uvLockCheck, "uv.lock does not match the project: run uv lock"}
	if len(r.readPyproject().Tool.UV.Workspace.Members) > 0 {
		step.Command += " --all-packages"
		step.Fallback = Attempt{uvCommand, "only the root of the workspace is installed, and not all its members"}
	}
	r.addLockFiles(&step, append(pythonSettingsFiles(), uvLockFile, "uv.toml")...)
	r.addUVMembers(&step)
	return step
}

// addUVMembers adds the manifests of a workspace's members, and the other local packages of uv.lock.
func (r *recipeReader) addUVMembers(step *Step) {
	dirs := r.findMembers(r.readPyproject().Tool.UV.Workspace.Members)
	for _, match := range uvLocalSourcePattern.FindAllSubmatch(r.read(uvLockFile), -1) {
		if name := path.Clean(string(match[1])); isArchive(name) {
			r.addArchive(step, name)
		} else if fs.ValidPath(name) {
			dirs = append(dirs, name)
		}
	}
	for _, dir := range dirs {
		r.addFurtherInputs(step, pythonManifests(dir)...)
	}
}

// pipStep returns the step that installs the requirements, and the project if it is a package.
func (r *recipeReader) pipStep() Step {
	step := newStep(Pip, pipCommand, "python3")
	switch p := r.readPyproject(); {
	case p.Tool.Poetry.PackageMode != nil && !*p.Tool.Poetry.PackageMode:
	case p.BuildSystem != nil || r.has("setup.py"):
		step.Command += " && " + pipInstall
	case p.Project != nil: // An application has this table too, but may not be installable.
		step.Command += " && { " + pipInstall + " || true; }"
	}
	r.addLockFiles(&step, pythonSettingsFiles()...)
	r.addRequirements(&step)
	return step
}
