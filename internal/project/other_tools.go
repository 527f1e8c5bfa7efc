package project

// weir runs only uv, pip and npm by itself. This file knows the other package managers well enough to suggest a setup command,
// and to tell when its result is outdated.

import (
	"bytes"
	"fmt"
	"io/fs"
	"path"
	"regexp"
)

// inVirtualenv starts a command that runs a Python tool which installs into the active virtualenv.
const inVirtualenv = `uv venv "$WEIR_ENV" && VIRTUAL_ENV="$WEIR_ENV" uv tool run `

// An otherTool is a package manager that needs the key setup.
type otherTool struct {
	lockFile string
	marker   string // text that the lock file must have
	isPython bool
	setup    string
}

// otherTools has the lines that docs/reference/project.md lists.
var otherTools = []otherTool{
	{"poetry.lock", "", true, inVirtualenv + "poetry install --only main"},
	{"pdm.lock", "", true, inVirtualenv + `"pdm[locked]" sync --prod`},
	{"Pipfile.lock", "", true, inVirtualenv + "pipenv sync"},
	{"pnpm-lock.yaml", "", false, "npx --yes pnpm@10 install --frozen-lockfile"},
	{"yarn.lock", "\n__metadata:", false, "YARN_NODE_LINKER=node-modules npx --yes @yarnpkg/cli-dist@4 install --immutable"},
	{"yarn.lock", "", false, "npx --yes yarn@1 install --frozen-lockfile"},
}

var (
	// pnpmMembersPattern matches the section of pnpm-lock.yaml that lists a workspace, and pnpmMemberPattern each folder in it.
	pnpmMembersPattern = regexp.MustCompile(`(?m)^importers:\r?\n(?:(?: .*|\r?)\n)*`)
	pnpmMemberPattern  = regexp.MustCompile(`(?m)^  '?([^ ':][^':]*)'?:`)
	// copiedCodePattern matches a lock file of pnpm or Yarn whose install copies a folder, or applies a patch of the project.
	copiedCodePattern = regexp.MustCompile(`type: directory|patchedDependencies:|@file:[^\n]*":`)
)

// addOtherTools adds what the package managers read that a setup command may run.
func (r *recipeReader) addOtherTools(step *Step) {
	r.addFurtherInputs(step, "Pipfile", "poetry.toml", "pnpm-workspace.yaml") // An ignored one may hold a password.
	for _, tool := range otherTools {
		r.addFurtherLockFiles(step, tool.lockFile)
	}
	var local localPackages
	if lockFile := r.npmLockFile(); lockFile != "" {
		local = r.readLocalPackages(lockFile)
	}
	pnpmLock := r.read("pnpm-lock.yaml")
	for _, match := range pnpmMemberPattern.FindAllSubmatch(pnpmMembersPattern.Find(pnpmLock), -1) {
		if dir := path.Clean(string(match[1])); fs.ValidPath(dir) {
			local.linked = append(local.linked, dir)
		}
	}
	step.CopiesCode = copiedCodePattern.Match(pnpmLock) || copiedCodePattern.Match(r.read("yarn.lock"))
	r.addNodeInputs(step, local)
}

// A Gap is a language whose packages a project declares, but no step installs.
type Gap struct {
	IsPython bool
	Message  string // has the setting that fills the gap
}

// GapsOf returns at most one Gap for each language of the project whose folder is files.
func GapsOf(files fs.FS, settings Settings) (gaps []Gap) {
	if settings.Setup != "" {
		return nil
	}
	r := &recipeReader{files: files} // RecipeOf reports the errors.
	// isCovered is indexed by isPython.
	isCovered := map[bool]bool{true: r.has(uvLockFile) || r.has(requirementsFile), false: r.npmLockFile() != ""}
	for _, tool := range otherTools {
		if !isCovered[tool.isPython] && r.has(tool.lockFile) && bytes.Contains(r.read(tool.lockFile), []byte(tool.marker)) {
			isCovered[tool.isPython] = true
			gaps = append(gaps, Gap{tool.isPython, fmt.Sprintf("weir installs nothing from %s by itself: write project: {dir: %q, setup: '%s'}",
				tool.lockFile, settings.Dir, tool.setup)})
		}
	}
	return gaps
}
