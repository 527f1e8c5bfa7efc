package assemble

// This file packs the files of a pipeline, and opens the environment of its project on the user's own machine.

import (
	"context"
	"sync"

	"weir/internal/pipefile"
	"weir/internal/project"
	"weir/internal/project/environment"
	"weir/internal/ship"
	"weir/stream"
)

// PackBundle reads and hashes the files that the shipped roles of f need. patterns are their RequiredFiles. The result is nil if
// there are no files.
func PackBundle(f *pipefile.File, patterns []string) (*ship.Bundle, error) {
	files, err := f.BundleFiles(patterns)
	if err != nil || len(files.Patterns)+len(files.Names) == 0 {
		return nil, err
	}
	bundle, err := ship.PackWithNames(files.Root, files.Patterns, files.Names)
	if err == nil {
		bundle.Warnings = append(bundle.Warnings, files.Warnings...)
	}
	return bundle, err
}

// OpenProject returns the environment of the project of f, which must have one. Unless the environment is open already,
// OpenProject builds it if necessary, and first calls onBuild.
func OpenProject(ctx context.Context, f *pipefile.File, onBuild func()) (*project.Environment, error) {
	env, err := f.ProjectEnvironment(func() (*project.Environment, error) {
		cfg := environment.Config{Cache: ship.New(ship.Config{}), IsUsersFolder: true}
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
		return environment.Open(project.WithBuildListener(ctx, onBuild), cfg)
	})
	if err != nil && ctx.Err() == nil {
		err = &stream.ConfigError{Err: err}
	}
	return env, err
}

func packBuildFiles(f *pipefile.File) (*ship.Bundle, error) {
	files, err := f.BuildFiles()
	if err != nil {
		return nil, err
	}
	return ship.PackWithNames(files.Root, nil, files.Names)
}

// openProject sets b.project if the role runs a program of a project. A command that can be interrupted has called OpenProject
// before.
func (b *roleBuilder) openProject() (err error) {
	if f := b.plan.File(); f.NeedsEnvironment(b.name) && !b.WithoutProject {
		b.project, err = OpenProject(context.Background(), f, func() {
			if b.Log != nil {
				b.Log.Info("building the project's environment", "pipeline", f.Pipeline.Name)
			}
		})
	}
	return err
}
