// Package project decides what the key project means: which files of a folder are shipped, and which commands build its
// environment. It reads files, but writes none and runs nothing. Package environment acts on its decisions, and DESIGN.md
// explains both.
package project

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Settings are the value of the key project.
type Settings struct {
	Dir   string   // the project's folder, as a clean path relative to the pipeline file
	Setup string   `json:",omitempty"` // a shell command that replaces uv, pip and npm
	Lock  []string `json:",omitempty"` // further files that decide the environment, relative to Dir
}

// An Environment is where the programs of a project find their packages on one machine.
type Environment struct {
	ProjectDir string // absolute path of the project's folder, or of its working copy
	Dir        string // absolute path of $WEIR_ENV; "" if the project has none
	// Release allows the cache to evict the environment. The end of the process does that too.
	Release func()
}

// DirVariable names the variable that holds Environment.ProjectDir. An environment finds the project's source through it.
const DirVariable = "WEIR_PROJECT"

// Apply returns a role's variables, as NAME=VALUE, with those of the environment. e may be nil.
func (e *Environment) Apply(variables []string) []string {
	if e == nil {
		return variables
	}
	searchPath, variables := os.Getenv("PATH"), slices.Clone(variables)
	if i := slices.IndexFunc(variables, func(v string) bool { return strings.HasPrefix(v, "PATH=") }); i >= 0 {
		searchPath = strings.TrimPrefix(variables[i], "PATH=")
		variables = slices.Delete(variables, i, i+1)
	}
	searchPath = strings.TrimSuffix(filepath.Join(e.ProjectDir, NodeModules, ".bin")+":"+searchPath, ":")
	if e.Dir != "" {
		searchPath = filepath.Join(e.Dir, "bin") + ":" + searchPath
	}
	return append(variables, "PATH="+searchPath, "WEIR_ENV="+e.Dir, DirVariable+"="+e.ProjectDir)
}

type buildListenerKey struct{}

// WithBuildListener returns a context in which AnnounceBuild calls listener.
func WithBuildListener(ctx context.Context, listener func()) context.Context {
	return context.WithValue(ctx, buildListenerKey{}, listener)
}

// AnnounceBuild tells the listener of ctx, if there is one, that the operation now has to wait for a build.
func AnnounceBuild(ctx context.Context) {
	if listener, ok := ctx.Value(buildListenerKey{}).(func()); ok {
		listener()
	}
}
