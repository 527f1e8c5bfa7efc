package project

// This file derives the step for npm.

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
)

const (
	packageManifest = "package.json"
	packageLockFile = "package-lock.json"
	shrinkwrapFile  = "npm-shrinkwrap.json"

	npmCommand = `npm ci --no-audit --no-fund`
)

// installScripts are the scripts of a package.json that an install runs.
var installScripts = []string{
	"preinstall", "install", "postinstall", "prepublish", "preprepare", "prepare", "postprepare",
	"predependencies", "dependencies", "postdependencies", "pnpm:devPreinstall",
}

// utf8Mark is the byte order mark that the tools accept at the start of a manifest.
var utf8Mark = []byte("\ufeff")

// readJSON leaves it to npm to report a malformed file.
func (r *recipeReader) readJSON(name string, value any) {
	_ = json.Unmarshal(bytes.TrimPrefix(r.read(name), utf8Mark), value)
}

// npmLockFile returns the name of the file that npm ci uses, or "".
func (r *recipeReader) npmLockFile() string {
	for _, name := range []string{shrinkwrapFile, packageLockFile} {
		if r.has(name) {
			return name
		}
	}
	return ""
}

// localPackages has the paths of those packages of an npm lock file that come from no registry.
type localPackages struct {
	linked  []string // folders, such as the members of a workspace
	copied  []string // tarballs, and folders under the setting install-links
	outside string   // one that is not within the project, or ""
}

func (r *recipeReader) readLocalPackages(lockFile string) (local localPackages) {
	var lock struct {
		Packages map[string]struct {
			Link     bool
			Resolved string
		}
	}
	r.readJSON(lockFile, &lock)
	for _, name := range slices.Sorted(maps.Keys(lock.Packages)) {
		entry := lock.Packages[name]
		switch location, isFile := strings.CutPrefix(entry.Resolved, "file:"); {
		case !entry.Link && !isFile:
		case !fs.ValidPath(path.Clean(location)):
			local.outside = location
		case entry.Link:
			local.linked = append(local.linked, path.Clean(location))
		default:
			local.copied = append(local.copied, path.Clean(location))
		}
	}
	return local
}

func (r *recipeReader) npmStep() Step {
	step := newStep(NPM, npmCommand, "node")
	if r.has(packageLockFile) {
		r.addLockFiles(&step, packageManifest, packageLockFile)
		for _, dir := range r.readLocalPackages(packageLockFile).linked {
			r.addLockFiles(&step, path.Join(dir, packageManifest))
		}
	}
	local := r.readLocalPackages(r.npmLockFile())
	if local.outside != "" {
		step.Obstacle = fmt.Sprintf("%s depends on %q, which is outside the project: move it into the folder", r.npmLockFile(), local.outside)
	}
	r.addNodeInputs(&step, local)
	return step
}

// addNodeInputs adds what any package manager for Node.js reads, besides its lock file.
func (r *recipeReader) addNodeInputs(step *Step, local localPackages) {
	r.addFurtherLockFiles(step, packageManifest, shrinkwrapFile)
	for _, name := range local.copied {
		step.CopiesCode = step.CopiesCode || r.has(path.Join(name, packageManifest))
		r.addArchive(step, name)
	}
	settings := ReadNPMSettings(r.files)
	if len(settings) > 0 {
		step.FurtherInputs[NPMSettingsFile] = fmt.Sprintf("%x", sha256.Sum256(settings))
	}
	for _, dir := range slices.Concat([]string{"."}, local.linked, r.findMembers(r.workspacePatterns())) {
		r.addFurtherInputs(step, path.Join(dir, packageManifest))
		step.HasInstallScripts = step.HasInstallScripts || !ignoresScripts(settings) && r.hasInstallScript(dir)
	}
}

// workspacePatterns returns the field workspaces of package.json, which has two forms.
func (r *recipeReader) workspacePatterns() []string {
	var short struct{ Workspaces []string }
	var long struct{ Workspaces struct{ Packages []string } }
	r.readJSON(packageManifest, &short)
	r.readJSON(packageManifest, &long)
	return append(short.Workspaces, long.Workspaces.Packages...)
}

func (r *recipeReader) hasInstallScript(dir string) bool {
	var manifest struct{ Scripts map[string]string }
	r.readJSON(path.Join(dir, packageManifest), &manifest)
	isDefined := func(script string) bool { return manifest.Scripts[script] != "" }
	return slices.ContainsFunc(installScripts, isDefined) || r.has(path.Join(dir, "binding.gyp")) // That file implies a script.
}
