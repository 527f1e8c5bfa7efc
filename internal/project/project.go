// Package project decides what the key project means: which files of a folder are shipped, and which commands build its
// environment. It reads files and queries Git, but changes nothing. Package environment acts on its decisions, and DESIGN.md
// explains both.
package project

import (
	"cmp"
	"context"
	"net/url"
	"os"
	"os/exec"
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
	// ViewDir, if not "", stands in for a read-only ProjectDir. It has the outputs of the build, and links to all else.
	ViewDir string
	// Warnings has a sentence for each way in which the packages may not be the expected ones.
	Warnings []string
	// ServesOneVersion means that any edit of the project needs another environment.
	ServesOneVersion bool
	// BeforeStart, if not nil, keeps a process from starting with outdated packages, after an edit of ProjectDir. It adapts a
	// command that was made for this environment to the current one, or returns why there is none yet.
	BeforeStart func(*exec.Cmd) error
	// Release allows the cache to evict the environment. The end of the process does that too.
	Release func()
}

const (
	// DirVariable names the variable that holds Environment.ProjectDir. An environment finds the project's source through it.
	DirVariable = "WEIR_PROJECT"
	// ViewVariable names the variable that holds Environment.ViewDir.
	ViewVariable = "WEIR_PROJECT_VIEW"
	// ViewHookFile is the module in a ViewDir that makes Node.js resolve imports there.
	ViewHookFile = ReservedPrefix + "view.mjs"
)

// Apply returns a role's variables, as NAME=VALUE, with those of the environment. e may be nil.
func (e *Environment) Apply(variables []string) []string {
	if e == nil {
		return variables
	}
	searchPath, variables := takeVariable(variables, "PATH")
	searchPath = strings.TrimSuffix(filepath.Join(cmp.Or(e.ViewDir, e.ProjectDir), NodeModules, ".bin")+":"+searchPath, ":")
	if e.Dir != "" {
		searchPath = filepath.Join(e.Dir, "bin") + ":" + searchPath
	}
	if e.ViewDir != "" {
		options, others := takeVariable(variables, "NODE_OPTIONS")
		hook := url.URL{Scheme: "file", Path: filepath.Join(e.ViewDir, ViewHookFile)}
		variables = append(others, "NODE_OPTIONS=--import="+hook.String()+" "+options, ViewVariable+"="+e.ViewDir)
	}
	return append(variables, "PATH="+searchPath, "WEIR_ENV="+e.Dir, DirVariable+"="+e.ProjectDir)
}

// takeVariable returns the value that variables, or else this process, has for name. others is a copy of variables without it.
func takeVariable(variables []string, name string) (value string, others []string) {
	others = slices.Clone(variables)
	i := slices.IndexFunc(others, func(v string) bool { return strings.HasPrefix(v, name+"=") })
	if i < 0 {
		return os.Getenv(name), others
	}
	return strings.TrimPrefix(variables[i], name+"="), slices.Delete(others, i, i+1)
}

// HasActiveEnvironment reports whether the user has activated a virtualenv, or another environment of conda than the one that every
// login has.
func HasActiveEnvironment() bool {
	return os.Getenv("VIRTUAL_ENV") != "" || os.Getenv("CONDA_PREFIX") != "" && os.Getenv("CONDA_DEFAULT_ENV") != "base"
}

// A BuildError means that a project has no environment, although its files are there.
type BuildError struct{ Err error }

func (e *BuildError) Error() string { return e.Err.Error() }
func (e *BuildError) Unwrap() error { return e.Err }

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
