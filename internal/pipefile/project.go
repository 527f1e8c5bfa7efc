package pipefile

// This file parses the key project, and holds the environment that the project has on this machine.

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"weir/internal/configkey"
	"weir/internal/project"
	"weir/internal/worker/function"
)

// maxSetupBytes limits the key setup, which the Raft log stores with each role.
const maxSetupBytes = 8 << 10

// A fileProject is the project of a File and of its clones.
type fileProject struct {
	project.Settings
	position configkey.Pos // zero for a shipped role

	opening     sync.Once // sets the fields below
	environment *project.Environment
	openErr     error
}

// projectType parses the value of the key project.
var projectType = configkey.Object[project.Settings]{
	Default: project.Settings{Dir: "."},
	Short:   "dir",
	Example: "{dir: ., setup: 'COMMAND', lock: [FILE]}",
	Keys: func(s *project.Settings) configkey.Set {
		return configkey.Set{
			"dir": configkey.NewType(configkey.TextSchema, readProjectDir).Bind(&s.Dir, configkey.TuningOnly,
				"The project's folder, relative to the pipeline file (default: the same folder)."),
			"setup": configkey.LimitedText(maxSetupBytes).Bind(&s.Setup, configkey.TuningOnly,
				"A command for sh -c that fills $WEIR_ENV, instead of uv, pip and npm."),
			"lock": configkey.NewType(configkey.TextOrListSchema, readLockFiles).Bind(&s.Lock, configkey.TuningOnly,
				"Files of the project whose edits make each node build the environment again."),
		}
	},
}.Type()

// projectKey declares the key project.
func (d *fileDecoder) projectKey() configkey.Key {
	read := func(decoder *configkey.Decoder, n configkey.Node, key string) (*fileProject, error) {
		settings, err := projectType.Read(decoder, n, key)
		return &fileProject{Settings: *settings, position: decoder.Pos(n)}, err
	}
	return configkey.NewType(projectType.Schema, read).Bind(&d.file.project, configkey.GroupsKeys,
		"A folder whose files are sent to other nodes, where its environment is built from its lock files.")
}

func readProjectDir(d *configkey.Decoder, n configkey.Node, _ string) (string, error) {
	dir, err := d.Text(n, "project")
	switch {
	case err != nil:
		return "", err
	case strings.Contains(dir, "${") || filepath.IsAbs(dir) || strings.ContainsRune(dir, 0):
		return "", d.Errorf(n, "project must be a folder relative to the pipeline file, without variables, as in . or ..")
	}
	return filepath.Clean(dir), nil
}

func readLockFiles(d *configkey.Decoder, n configkey.Node, key string) ([]string, error) {
	return configkey.DecodeList(d, configkey.AsList(n), key, "[environment.yml]", func(entry configkey.Node) (string, error) {
		name, err := d.Text(entry, "an entry of lock")
		if err == nil && !filepath.IsLocal(name) {
			err = d.Errorf(entry, "lock has %s, which is not within the project: write a name relative to its folder", configkey.Truncate(name))
		}
		return filepath.Clean(name), err
	})
}

// checkFilePatterns verifies that each key files of the document stays within the project or the pipeline's directory.
func (d *fileDecoder) checkFilePatterns(doc configkey.Node) error {
	owners := []configkey.Node{doc}
	for _, role := range configkey.Pairs(configkey.ValueOf(doc, "roles")) {
		owners = append(owners, role)
	}
	for _, owner := range owners {
		list := configkey.ValueOf(owner, "files")
		if list == nil {
			continue
		}
		for _, entry := range configkey.AsList(list).Content {
			switch pattern := entry.Value; {
			case !strings.HasPrefix(pattern, "../"):
			case !d.file.HasProject():
				return d.Errorf(entry, outsideFilesFormat, configkey.Truncate(pattern))
			case !d.file.isInProject(pattern):
				return d.Errorf(entry, "files has %s, which is not within the project", configkey.Truncate(pattern))
			}
		}
	}
	return nil
}

// HasProject reports whether the pipeline has the key project. The File of a shipped role knows that too.
func (f *File) HasProject() bool { return f.project != nil }

// ProjectSettings returns the value of the key project, and the absolute path of its folder. f must have that key.
func (f *File) ProjectSettings() (settings project.Settings, folder string) {
	return f.project.Settings, filepath.Join(f.Dir, f.project.Dir)
}

// isInProject reports whether a name, relative to Dir, lies within the project's folder.
func (f *File) isInProject(name string) bool {
	_, isLocal := f.nameInProject(name)
	return isLocal
}

// nameInProject converts a name that is relative to Dir to one that is relative to the project's folder.
func (f *File) nameInProject(name string) (_ string, isLocal bool) {
	if f.project == nil {
		return "", false
	}
	_, folder := f.ProjectSettings()
	name, err := filepath.Rel(folder, filepath.Join(f.Dir, name))
	return name, err == nil && filepath.IsLocal(name)
}

// NeedsEnvironment reports whether a role runs a program in a project, possibly as a tap or a sink.
func (f *File) NeedsEnvironment(role string) bool {
	r := f.Roles[role]
	return f.HasProject() && (r.runsProgram() || r.tapTraits().Program.IsSet() || r.sinkTraits().Program.IsSet())
}

// ProjectEnvironment returns the result of open, which is called only once for a File and its clones. f must have a project.
func (f *File) ProjectEnvironment(open func() (*project.Environment, error)) (*project.Environment, error) {
	p := f.project
	p.opening.Do(func() { p.environment, p.openErr = open() })
	return p.environment, p.openErr
}

// projectRecipe returns the steps that build the environment. f must have a project.
func (f *File) projectRecipe() (project.Recipe, error) {
	settings, folder := f.ProjectSettings()
	if info, err := os.Stat(folder); err != nil || !info.IsDir() {
		return nil, fmt.Errorf("there is no folder %s", folder)
	}
	return project.RecipeOf(os.DirFS(folder), settings)
}

// CheckProject returns an error if the project's folder or one of its lock files cannot be read.
func (f *File) CheckProject() *configkey.Error {
	if !f.HasProject() {
		return nil
	}
	if _, err := f.projectRecipe(); err != nil {
		return &configkey.Error{Pos: f.project.position, Text: "project: " + err.Error()}
	}
	return nil
}

// CheckGap returns an error if some role may need the packages that nothing installs. A function does not if it is written in the
// other language, or has an interpreter of its own.
func (f *File) CheckGap(gap project.Gap) error {
	for _, r := range f.Roles {
		needsNone := r.Function != nil && (len(r.Function.Interpreter) > 0 || function.IsJavaScript(r.Exec[0]) == gap.IsPython)
		if r.runsProgram() && !needsNone {
			return errors.New(gap.Message)
		}
	}
	return nil
}

// LockFileDigests returns a digest of each lock file of the project, by name.
func (f *File) LockFileDigests() map[string]string {
	if !f.HasProject() {
		return nil
	}
	recipe, _ := f.projectRecipe() // CheckProject reports the error.
	return recipe.LockFiles()
}

// moduleRoots returns the directories, relative to Dir, in which the runner looks for a Python module.
func (f *File) moduleRoots() []string {
	roots := []string{".", "src"}
	if f.HasProject() && !slices.Contains(roots, f.project.Dir) {
		roots = append(roots, f.project.Dir, filepath.Join(f.project.Dir, "src"))
	}
	return roots
}
