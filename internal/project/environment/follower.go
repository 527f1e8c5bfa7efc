package environment

// A long-running node that has its own copy of a project starts each process from that folder, which the user may have updated
// meanwhile. A Follower keeps such a process from running new code with old packages:
//
//  1. Before each start, it compares the files that decide the environment with their state at the last Open.
//  2. If one has changed, it opens the environment again. No process starts while that builds, or after it has failed.
//  3. It replaces the path of the first environment in the command by that of the current one.
//
// Running processes are left alone, so their environments are never released.

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/internal/base/platform"
	"weir/internal/project"
)

// RebuildDelay is how long a node waits before it repeats a failed build, which may have taken many minutes.
const RebuildDelay = time.Minute

var (
	errRebuilding   = errors.New("the project has changed, and its environment is being built")
	errNeedsRestart = errors.New("the project now needs another kind of environment: restart this node")
)

// A Follower opens the environment of the user's folder again after an edit. It is safe for concurrent use.
type Follower struct {
	First     *project.Environment // the commands are made for this one
	NewConfig func() Config
	ListCode  func() []string // returns the files that a build may read, without those that programs write
	OnBuild   func()
	Warn      func(string)

	mu     sync.Mutex
	latest *opening // nil before the first start
}

// An opening is one call of Open.
type opening struct {
	building chan struct{} // closed if it has to build
	done     chan struct{} // closed when the fields below are set

	env     *project.Environment
	err     error
	watched *watchedFiles
	endedAt time.Time
}

// BeforeStart implements project.Environment.BeforeStart. It does not wait for a build.
func (f *Follower) BeforeStart(cmd *exec.Cmd) error {
	o := f.currentOpening()
	select {
	case <-o.done:
	case <-o.building:
	}
	switch {
	case !o.isDone():
		return errRebuilding
	case o.err != nil:
		return o.err
	case !canRedirect(f.First, o.env):
		return errNeedsRestart
	}
	redirectCommand(cmd, f.First.Dir, o.env.Dir)
	redirectCommand(cmd, f.First.ViewDir, o.env.ViewDir)
	return nil
}

// currentOpening returns the latest opening, or starts another if that is outdated.
func (f *Follower) currentOpening() *opening {
	f.mu.Lock()
	seen := f.latest
	f.mu.Unlock()
	if seen != nil && !seen.isOutdated() {
		return seen
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.latest == seen {
		f.latest = &opening{building: make(chan struct{}), done: make(chan struct{})}
		go f.open(f.latest) // ends within buildTimeout for each command, none of which outlives this process
	}
	return f.latest
}

func (o *opening) isDone() bool {
	select {
	case <-o.done:
		return true
	default:
		return false
	}
}

func (o *opening) isOutdated() bool {
	return o.isDone() && (o.err != nil && time.Since(o.endedAt) > RebuildDelay || o.watched.hasChanged())
}

// open records the state of the files before Open reads them, so that it misses no edit.
func (f *Follower) open(o *opening) {
	defer close(o.done)
	cfg := f.NewConfig()
	inputs, code := newWatchedFiles(cfg.Dir), newWatchedFiles(cfg.Dir)
	_, _ = project.RecipeOf(inputs, cfg.Settings) // Open reports the error.
	for _, name := range f.ListCode() {
		code.watch(name)
	}
	hasBuilt := false
	o.env, o.err = Open(project.WithBuildListener(context.Background(), sync.OnceFunc(func() {
		hasBuilt = true
		close(o.building)
		f.OnBuild()
	})), cfg)
	if o.watched, o.endedAt = inputs, time.Now(); o.err != nil || o.env.ServesOneVersion {
		maps.Copy(inputs.states, code.states)
	}
	if o.err == nil && hasBuilt {
		for _, warning := range o.env.Warnings {
			f.Warn(warning)
		}
	}
}

// canRedirect reports whether each directory that programs use has a counterpart in the other environment.
func canRedirect(from, to *project.Environment) bool {
	hasPrograms := func(env *project.Environment) bool {
		return env.Dir != "" && isDirectory(filepath.Join(env.Dir, "bin"))
	}
	losesPrograms, gainsPrograms := hasPrograms(from) && to.Dir == "", hasPrograms(to) && from.Dir == ""
	return !losesPrograms && !gainsPrograms && (from.ViewDir == "") == (to.ViewDir == "")
}

// redirectCommand replaces a directory wherever the command mentions it.
func redirectCommand(cmd *exec.Cmd, from, to string) {
	if from == to || from == "" || to == "" {
		return
	}
	cmd.Path, cmd.Args, cmd.Env = strings.ReplaceAll(cmd.Path, from, to), slices.Clone(cmd.Args), slices.Clone(cmd.Env)
	for _, words := range [][]string{cmd.Args, cmd.Env} {
		for i := range words {
			words[i] = strings.ReplaceAll(words[i], from, to)
		}
	}
}

// watchedFiles is a folder that records the state of each name that is opened in it, including those that do not exist.
type watchedFiles struct {
	dir    string
	states map[string]fileState
}

// A fileState is zero for a missing file.
type fileState struct{ size, modTimeNanos, changeTimeNanos int64 }

func newWatchedFiles(dir string) *watchedFiles { return &watchedFiles{dir, make(map[string]fileState)} }

// Open implements fs.FS.
func (w *watchedFiles) Open(name string) (fs.File, error) {
	w.watch(name)
	return os.DirFS(w.dir).Open(name)
}

// Stat implements fs.StatFS, without which a named pipe would block.
func (w *watchedFiles) Stat(name string) (fs.FileInfo, error) {
	w.watch(name)
	return fs.Stat(os.DirFS(w.dir), name)
}

func (w *watchedFiles) watch(name string) {
	if _, isWatched := w.states[name]; !isWatched {
		w.states[name] = w.stateOf(name)
	}
}

func (w *watchedFiles) stateOf(name string) fileState {
	info, err := os.Stat(filepath.Join(w.dir, name))
	if err != nil {
		return fileState{}
	}
	return fileState{info.Size(), info.ModTime().UnixNano(), platform.ChangeTime(info)}
}

func (w *watchedFiles) hasChanged() bool {
	for name, state := range w.states {
		if w.stateOf(name) != state {
			return true
		}
	}
	return false
}
