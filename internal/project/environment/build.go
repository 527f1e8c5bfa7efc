package environment

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/internal/base/platform"
	"weir/internal/project"
)

const (
	// buildTimeout bounds one command of a build, which may download or compile several gigabytes.
	buildTimeout = time.Hour
	// outputGrace is how long a descendant of a command that has exited may keep its output open.
	outputGrace = 2 * time.Second
	// The error of a command has the end of its output: at most maxOutputLines lines and maxOutputBytes bytes.
	maxOutputLines, maxOutputBytes = 12, 2 << 10
)

// build runs a recipe. dir is an empty directory of the cache, in which the environment stays.
func build(ctx context.Context, cfg Config, recipe project.Recipe, dir string) error {
	envDir, source := filepath.Join(dir, envDirName), filepath.Join(dir, sourceDirName)
	if err := os.Mkdir(envDir, 0o700); err != nil {
		return err
	}
	if err := cfg.CopyFiles(source); err != nil {
		return err
	}
	shipped, err := listModTimes(source)
	if err != nil {
		return err
	}
	for _, step := range recipe {
		if err := runStep(ctx, cfg, step, envDir, source); err != nil {
			return err
		}
	}
	retainsCode, err := detachFromSource(envDir, source)
	if err != nil {
		return err
	}
	// A lock file that the build has written is no output, since it would change the key.
	recipeAfter, err := project.RecipeOf(os.DirFS(source), project.Settings{Setup: cfg.Settings.Setup})
	if err != nil {
		return err
	}
	hasGeneratedFiles, err := saveOutputs(dir, shipped, slices.Concat(recipe, recipeAfter).LockFiles())
	if err != nil {
		return err
	}
	copiesCode := slices.ContainsFunc(recipe, func(step project.Step) bool { return step.CopiesCode })
	if retainsCode || hasGeneratedFiles || copiesCode {
		if err := os.WriteFile(filepath.Join(dir, sourceHashFileName), []byte(cfg.HashFiles()), 0o600); err != nil {
			return err
		}
	}
	return os.RemoveAll(source)
}

// runStep runs one command in source. No process that it starts outlives it, or this process.
func runStep(ctx context.Context, cfg Config, step project.Step, envDir, source string) error {
	if step.Obstacle != "" {
		return errors.New(step.Obstacle)
	}
	searchPath := filepath.Join(envDir, "bin") + ":" + os.Getenv("PATH")
	if _, err := exec.LookPath("uv"); err != nil && step.Tool == project.UV {
		if cfg.FetchUV == nil {
			return errors.New("the project has a uv.lock, but uv is not on the PATH: install it")
		}
		uvDir, release, err := cfg.FetchUV(ctx)
		if err != nil {
			return fmt.Errorf("uv is not on the PATH, and cannot be copied here: %w: install it", err)
		}
		defer release()
		searchPath += ":" + uvDir
	}
	stepCtx, cancel := context.WithTimeout(ctx, buildTimeout)
	defer cancel()
	var output outputTail
	var tree platform.ProcessTree
	cmd := exec.CommandContext(stepCtx, "/bin/sh", "-c", step.Command)
	cmd.Env = append(inheritedVariables(), "WEIR_ENV="+envDir, "PATH="+searchPath, "PWD="+source)
	// Before 25.3, pip may otherwise run setup.py itself, which records no origin and leaves the metadata in source.
	cmd.Env = slices.Insert(cmd.Env, 0, "PIP_USE_PEP517=1")
	cmd.Dir, cmd.Stdout, cmd.Stderr = source, &output, &output
	cmd.Cancel, cmd.WaitDelay = tree.Terminate, outputGrace
	if err := tree.Start(cmd); err != nil {
		return err
	}
	err := platform.Wait(cmd)
	tree.Kill()
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case stepCtx.Err() != nil:
		return fmt.Errorf("%s has not finished in %v%s", step.Tool, buildTimeout, output.asSuffix())
	case err != nil && !errors.Is(err, exec.ErrWaitDelay):
		return fmt.Errorf("%s failed with %w%s", step.Tool, err, output.asSuffix())
	}
	return nil
}

// inheritedVariables returns this process's environment without the cluster's credentials, and without the virtualenv that the
// user may have activated, into which a tool would install.
func inheritedVariables() []string {
	return slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return name == "WEIR_SECRET" || name == "WEIR_TOKEN" || name == "VIRTUAL_ENV"
	})
}

// outputTail retains the end of what is written to it.
type outputTail struct{ text []byte }

func (t *outputTail) Write(p []byte) (int, error) {
	t.text = append(t.text, p...)
	t.text = t.text[max(0, len(t.text)-maxOutputBytes):]
	return len(p), nil
}

// asSuffix returns the last lines after a colon, or "" if there are none.
func (t *outputTail) asSuffix() string {
	lines := strings.Split(string(bytes.ToValidUTF8(bytes.TrimSpace(t.text), []byte("?"))), "\n")
	if lines[0] == "" {
		return ""
	}
	return ": " + strings.Join(lines[max(0, len(lines)-maxOutputLines):], "\n")
}
