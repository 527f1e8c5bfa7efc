// Package environment builds the environment of a project in a node's cache, or finds the one that exists. ../DESIGN.md has the
// rules.
package environment

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"weir/internal/project"
	"weir/internal/ship"
)

const (
	// envDirName and sourceDirName are $WEIR_ENV and the copy of the project, within a directory of the cache.
	envDirName, sourceDirName = "env", "source"
	// outputsDirName holds the outputs that belong among the project's files.
	outputsDirName = "outputs"
	// sourceHashFileName holds the Config.HashFiles of an environment that serves only that version of the project.
	sourceHashFileName = "source-hash"
	// warningsFileName holds the warnings of the build, as JSON.
	warningsFileName = "warnings"
	// versionTimeout is how long an interpreter may take to print its version on a busy machine.
	versionTimeout = time.Minute
)

// Config describes a project on this machine.
type Config struct {
	Settings project.Settings
	Dir      string      // absolute path of the project's folder, or of its working copy
	Cache    *ship.Store // holds the environments

	// IsUsersFolder means that Dir is not a working copy, so that its .venv and node_modules are used if they exist.
	IsUsersFolder bool
	// CheckGap, if not nil, says whether a lock file that nothing installs is an error. A command that ships the project has
	// checked that already.
	CheckGap func(project.Gap) error
	// CopyFiles fills a new directory with the project's shipped files. Only a build calls it.
	CopyFiles func(dest string) error
	// HashFiles identifies the contents of those files. The result is "" if CopyFiles would fail.
	HashFiles func() string
	// FetchUV returns a directory with the program uv, for a machine that has none. It may be nil.
	FetchUV func(context.Context) (dir string, release func(), err error)
}

// Open returns the project's environment. If that has to be built first, Open calls project.AnnounceBuild. Its error is a
// *project.BuildError.
func Open(ctx context.Context, cfg Config) (*project.Environment, error) {
	env, err := open(ctx, cfg)
	if err != nil {
		return nil, &project.BuildError{Err: err}
	}
	return env, nil
}

func open(ctx context.Context, cfg Config) (*project.Environment, error) {
	recipe, err := project.RecipeOf(os.DirFS(cfg.Dir), cfg.Settings)
	if err != nil {
		return nil, fmt.Errorf("project: %w", err)
	}
	cfg.CopyFiles = copyIfUnedited(cfg, recipe)
	env := &project.Environment{ProjectDir: cfg.Dir, Release: func() {}}
	if venv := filepath.Join(cfg.Dir, ".venv"); cfg.IsUsersFolder && isDirectory(venv) {
		env.Dir, recipe = venv, recipe.Without(project.UV, project.Pip, project.Setup)
	}
	usesOwnModules := cfg.IsUsersFolder && hasOwnModules(cfg.Dir)
	if usesOwnModules {
		recipe = recipe.Without(project.NPM) // A setup command may fill $WEIR_ENV too.
	}
	for _, gap := range project.GapsOf(os.DirFS(cfg.Dir), cfg.Settings) {
		isFilled := gap.IsPython && (env.Dir != "" || project.HasActiveEnvironment()) || !gap.IsPython && usesOwnModules
		if isFilled || cfg.CheckGap == nil {
			continue
		}
		if err := cfg.CheckGap(gap); err != nil {
			return nil, fmt.Errorf("project: %w", err)
		}
	}
	if len(recipe) == 0 {
		return env, nil
	}
	dir, release, err := cfg.Cache.AcquireEnvironment(ctx, ship.EnvironmentRequest{
		Key:      recipe.Key(func(interpreter string) string { return describeInterpreter(ctx, cfg.Dir, interpreter) }),
		IsUsable: func(dir string) bool { return hasItsInterpreter(dir) && servesFiles(dir, cfg) },
		OnMiss:   func() { project.AnnounceBuild(ctx) },
		Build:    func(dir string) error { return build(ctx, cfg, recipe, dir) },
	})
	if err != nil {
		return nil, fmt.Errorf("cannot build the project's environment: %w", err)
	}
	env.Dir, env.Release = cmp.Or(env.Dir, filepath.Join(dir, envDirName)), release
	env.Warnings, env.ServesOneVersion = append(env.Warnings, readWarnings(dir)...), exists(filepath.Join(dir, sourceHashFileName))
	err = installOutputs(cfg, dir)
	if cfg.IsUsersFolder && (errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS)) {
		err = openView(ctx, cfg, dir, env)
	}
	if err != nil {
		release()
		return nil, fmt.Errorf("put the files of the build into the project: %w", err)
	}
	return env, nil
}

// OfUsersFolder returns the environment in which Open runs the Python programs of the user's folder dir. isBuilt is set instead if
// that is one from the cache.
func OfUsersFolder(settings project.Settings, dir string) (_ *project.Environment, isBuilt bool) {
	if venv := filepath.Join(dir, ".venv"); isDirectory(venv) {
		return &project.Environment{ProjectDir: dir, Dir: venv}, false
	}
	recipe, err := project.RecipeOf(os.DirFS(dir), settings)
	return &project.Environment{ProjectDir: dir}, err != nil || len(recipe.Without(project.NPM)) > 0
}

// copyIfUnedited returns a Config.CopyFiles that fails if the project no longer has the given recipe. The environment would
// otherwise be built from an edited lock file, and cached under the key of the earlier one.
func copyIfUnedited(cfg Config, recipe project.Recipe) func(dest string) error {
	withoutInterpreter := func(string) string { return "" }
	key := recipe.Key(withoutInterpreter)
	return func(dest string) error {
		if err := cfg.CopyFiles(dest); err != nil {
			return err
		}
		current, err := project.RecipeOf(os.DirFS(cfg.Dir), cfg.Settings)
		if err == nil && current.Key(withoutInterpreter) != key {
			err = errors.New("a lock file was edited while the build started: try again")
		}
		return err
	}
}

// hasOwnModules reports whether dir has a node_modules that does not come from weir.
func hasOwnModules(dir string) bool {
	_, isInstalled := project.ReadInstallation(dir)
	path := filepath.Join(dir, project.NodeModules)
	return isDirectory(path) && !isLinkIntoCache(path) && !isInstalled[project.NodeModules]
}

// versionArguments make each interpreter print what a build depends on.
var versionArguments = map[string][]string{
	"python3": {"-I", "-S", "-c", "import os, sys; print(os.path.realpath(sys.executable), sys.version)"},
	"node":    {"--version"},
}

// describeInterpreter returns "" for an interpreter that does not run, which a build either does not need or reports. It runs in
// dir, where a version manager finds its settings.
func describeInterpreter(ctx context.Context, dir, name string) string {
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, versionArguments[name]...)
	cmd.Dir, cmd.Env, cmd.WaitDelay = dir, inheritedVariables(), outputGrace
	version, _ := cmd.Output()
	return string(version)
}

// hasItsInterpreter reports false for a virtualenv whose Python has been uninstalled. uv may have chosen another one than
// that in the key.
func hasItsInterpreter(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, envDirName, "bin", "python"))
	return err == nil || !project.IsVirtualenv(filepath.Join(dir, envDirName))
}

// servesFiles reports false for an environment that holds code from another version of the project.
func servesFiles(dir string, cfg Config) bool {
	hash, err := os.ReadFile(filepath.Join(dir, sourceHashFileName))
	return errors.Is(err, fs.ErrNotExist) || err == nil && string(hash) == cfg.HashFiles()
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// isLinkIntoCache reports whether an earlier Open has made the link, which may then lead to an outdated environment.
func isLinkIntoCache(path string) bool {
	target, _ := os.Readlink(path) // "" for anything but a link
	dir, isModules := strings.CutSuffix(target, "/"+envDirName+"/"+project.NodeModules)
	return isModules && ship.IsEnvironmentDir(dir)
}
