package assemble

// This file packs the files of a pipeline, and opens the environment of its project on the user's own machine.

import (
	"cmp"
	"context"
	"log/slog"
	"os/exec"
	"path/filepath"
	"sync"

	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/project"
	"weir/internal/project/environment"
	"weir/internal/ship"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// PackBundle reads and hashes the files that the shipped roles of f need. patterns are their RequiredFiles. The result is nil if
// there are no files.
func PackBundle(f *pipefile.File, patterns []string) (*ship.Bundle, error) {
	files, err := f.BundleFiles(patterns)
	if err != nil || len(files.Patterns)+len(files.Names) == 0 {
		return nil, err
	}
	bundle, err := ship.PackWithNames(files.Root, files.Patterns, files.Names, files.Substitutes)
	if err == nil {
		bundle.Warnings = append(bundle.Warnings, files.Warnings...)
	}
	return bundle, err
}

// ProjectOptions say how OpenProject reports to the user.
type ProjectOptions struct {
	OnBuild func()       // is called before a build
	Warn    func(string) // gets each warning about the environment
}

// OpenProject returns the environment of the project of f, which must have one. Unless the environment is open already,
// OpenProject builds it if necessary, and reports as options say.
func OpenProject(ctx context.Context, f *pipefile.File, options ProjectOptions) (*project.Environment, error) {
	env, err := f.ProjectEnvironment(func() (*project.Environment, error) {
		env, err := environment.Open(project.WithBuildListener(ctx, options.OnBuild), localEnvironmentConfig(f))
		if err != nil {
			return nil, err
		}
		for _, warning := range env.Warnings {
			options.Warn(warning)
		}
		follower := &environment.Follower{
			First: env, OnBuild: options.OnBuild, Warn: options.Warn,
			NewConfig: func() environment.Config { return localEnvironmentConfig(f) },
			ListCode:  f.EditableBuildFiles,
		}
		env.BeforeStart = follower.BeforeStart
		return env, nil
	})
	if err != nil && ctx.Err() == nil {
		err = &stream.ConfigError{Err: err}
	}
	return env, err
}

// localEnvironmentConfig describes the project of f in the user's folder. The result packs the files at most once.
func localEnvironmentConfig(f *pipefile.File) environment.Config {
	cfg := environment.Config{Cache: ship.New(ship.Config{}), IsUsersFolder: true, CheckGap: f.CheckGap}
	cfg.Settings, cfg.Dir = f.ProjectSettings()
	pack := sync.OnceValues(func() (*ship.Bundle, error) { return packBuildFiles(f) })
	cfg.CopyFiles = func(dest string) error {
		bundle, err := pack()
		if err != nil {
			return err
		}
		return bundle.CopyTo(dest)
	}
	cfg.HashFiles = func() string {
		if bundle, err := pack(); err == nil {
			return bundle.Hash
		}
		return ""
	}
	return cfg
}

func packBuildFiles(f *pipefile.File) (*ship.Bundle, error) {
	files, err := f.BuildFiles()
	if err != nil {
		return nil, err
	}
	return ship.PackWithNames(files.Root, nil, files.Names, files.Substitutes)
}

// openProject sets b.project if the role runs a program of a project. A command that can be interrupted has called OpenProject
// before.
func (b *roleBuilder) openProject() (err error) {
	if f := b.plan.File(); f.NeedsEnvironment(b.name) && !b.WithoutProject {
		log := cmp.Or(b.Log, slog.New(slog.DiscardHandler)).With("pipeline", f.Pipeline.Name)
		b.project, err = OpenProject(context.Background(), f, ProjectOptions{
			OnBuild: func() { log.Info("building the project's environment") },
			Warn: func(warning string) {
				if b.plan.RunMode().Place != plan.LocalProcesses { // weir up has warned before it has started its nodes.
					log.Warn("the project's packages may not be the expected ones", "reason", warning)
				}
			},
		})
	}
	return err
}

// chooseVirtualenv makes a Python function use the .venv beside the pipeline file, as uv does, unless the user has chosen otherwise.
func chooseVirtualenv(f *pipefile.File, role string, cfg *workerconfig.Config) {
	if !f.RunsPython(role) || f.IsShipped() {
		return
	}
	_, setsPath := f.Roles[role].Env["PATH"]
	isChosen := f.HasProject() || len(cfg.Function.Interpreter) > 0 || setsPath || project.HasActiveEnvironment()
	if python, err := exec.LookPath(filepath.Join(f.Dir, ".venv", "bin", "python")); err == nil && !isChosen {
		cfg.Function.Interpreter = []string{python}
	}
}

// beforeStart returns the workerconfig.Config.BeforeStart of the role, or nil. Only a long-running node needs one: a run keeps the
// environment with which it has started.
func (b *roleBuilder) beforeStart() func(*exec.Cmd) error {
	if b.project == nil || !b.followsProjectEdits {
		return nil
	}
	return b.project.BeforeStart
}
