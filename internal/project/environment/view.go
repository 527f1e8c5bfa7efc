package environment

// The outputs of a build cannot be installed in a read-only folder. Running the programs in a copy of the folder would lose what
// they write to its writable parts. They therefore stay where they are, and only their imports use a view:
//
//   - The view is a directory of the cache with the outputs, and with links to all other entries of the folder.
//   - view.mjs makes Node.js resolve the imports of the project's files from the same place in the view. Node.js follows the
//     links, so it loads the project's own code from the folder.
//   - view.py makes Python look there for a module that it does not find.

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"weir/internal/base/glob"
	"weir/internal/project"
	"weir/internal/ship"
)

const viewDirName = "view"

var (
	//go:embed view.mjs
	nodeViewHook []byte
	//go:embed view.py
	pythonViewHook []byte
)

// openView gives env the view of cfg.Dir with the outputs of the build in buildDir.
func openView(ctx context.Context, cfg Config, buildDir string, env *project.Environment) error {
	outputs, err := listOutputs(buildDir)
	if err != nil {
		return err
	}
	_, isInstalled := project.ReadInstallation(cfg.Dir)
	maps.DeleteFunc(outputs, func(name, _ string) bool { // The user's own files stay.
		path := filepath.Join(cfg.Dir, name)
		return exists(path) && !isInstalled[name] && !isLinkIntoCache(path)
	})
	dirs, links := planView(cfg.Dir, outputs)
	key := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %s", cfg.Dir, outputs, links, nodeViewHook))
	dir, release, err := cfg.Cache.AcquireEnvironment(ctx, ship.EnvironmentRequest{
		Key: fmt.Sprintf("%x", key[:12]), IsUsable: func(string) bool { return true }, OnMiss: func() {},
		Build: func(dir string) (err error) {
			view := filepath.Join(dir, viewDirName)
			for _, name := range dirs {
				err = errors.Join(err, os.Mkdir(filepath.Join(view, name), 0o700))
			}
			for _, name := range links {
				err = errors.Join(err, os.Symlink(filepath.Join(cfg.Dir, name), filepath.Join(view, name)))
			}
			for name, from := range outputs {
				mode := linkFiles
				if from == sharedModulesOf(buildDir) {
					mode = linkDirectory
				}
				err = errors.Join(err, installOutput(from, filepath.Join(view, name), mode, time.Now()))
			}
			return errors.Join(err, os.WriteFile(filepath.Join(view, project.ViewHookFile), nodeViewHook, 0o600))
		},
	})
	if err != nil {
		return err
	}
	releaseBuild := env.Release
	env.ViewDir, env.Release = filepath.Join(dir, viewDirName), func() { release(); releaseBuild() }
	return nil
}

// planView returns the directories that lead to the outputs, parents first, and the other entries that folder has in them.
func planView(folder string, outputs map[string]string) (dirs, links []string) {
	isDir := make(map[string]bool)
	for name := range outputs {
		for dir := filepath.Dir(name); dir != "."; dir = filepath.Dir(dir) {
			isDir[dir] = true
		}
	}
	dirs = append([]string{"."}, slices.Sorted(maps.Keys(isDir))...)
	for _, dir := range dirs {
		entries, _ := os.ReadDir(filepath.Join(folder, dir)) // The build may have created the directory.
		for _, entry := range entries {
			if name := filepath.Join(dir, entry.Name()); !isDir[name] && outputs[name] == "" && name != project.ViewHookFile {
				links = append(links, name)
			}
		}
	}
	return dirs, links
}

// addPythonViewHook makes the virtualenv in envDir, if there is one, load view.py when a project has a view.
func addPythonViewHook(envDir string) (err error) {
	loader := fmt.Sprintf("import os; %q in os.environ and __import__('_weir_view')\n", project.ViewVariable)
	for _, sitePackages := range glob.FindIn(envDir, "lib/python*/site-packages") {
		err = errors.Join(err,
			os.WriteFile(filepath.Join(sitePackages, "_weir_view.py"), pythonViewHook, 0o600),
			os.WriteFile(filepath.Join(sitePackages, "weir-view.pth"), []byte(loader), 0o600))
	}
	return err
}
