package environment

import (
	"bytes"
	"context"
	"encoding/json"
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
	b := &builder{cfg: cfg, envDir: envDir, source: source}
	for _, step := range recipe {
		if err := b.runStep(ctx, step); err != nil {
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
	hasGeneratedFiles, err := saveOutputs(dir, shipped, slices.Concat(recipe, recipeAfter).RequiredFiles())
	if err != nil {
		return err
	}
	if retainsCode || hasGeneratedFiles || b.mayHaveReadCode {
		if err := os.WriteFile(filepath.Join(dir, sourceHashFileName), []byte(cfg.HashFiles()), 0o600); err != nil {
			return err
		}
	}
	if hasGeneratedFiles {
		if err := addPythonViewHook(envDir); err != nil {
			return err
		}
	}
	if err := writeWarnings(dir, b.warnings); err != nil {
		return err
	}
	return os.RemoveAll(source)
}

// writeWarnings stores the warnings of a build, so that each later user of the environment gets them too.
func writeWarnings(dir string, warnings []string) error {
	text, _ := json.Marshal(warnings) // cannot fail for this type
	return os.WriteFile(filepath.Join(dir, warningsFileName), text, 0o600)
}

func readWarnings(dir string) (warnings []string) {
	text, _ := os.ReadFile(filepath.Join(dir, warningsFileName))
	_ = json.Unmarshal(text, &warnings) // Each complete environment has the file.
	return warnings
}

// A builder runs the steps of one build in source, the copy of the project.
type builder struct {
	cfg            Config
	envDir, source string

	searchPath      string // of the current step
	warnings        []string
	mayHaveReadCode bool // the result may depend on any file of the project
}

func (b *builder) runStep(ctx context.Context, step project.Step) error {
	if step.Obstacle != "" {
		return errors.New(step.Obstacle)
	}
	b.searchPath = filepath.Join(b.envDir, "bin") + ":" + os.Getenv("PATH")
	if step.Tool == project.UV || step.Tool == project.Setup {
		release, err := b.provideUV(ctx)
		if err == nil {
			defer release()
		} else if step.Tool == project.UV { // A setup command may not need it.
			return err
		}
	}
	err := b.runCommand(ctx, step.Tool, step.Command)
	if err != nil && step.Fallback.Command != "" && b.runCommand(ctx, step.Tool, step.Fallback.Command) == nil {
		b.warnings = append(b.warnings, fmt.Sprintf("%s; the next edit tries again: %v", step.Fallback.Message, err))
		b.mayHaveReadCode, err = true, nil
	}
	if err != nil {
		return err
	}
	if step.Check.Command != "" {
		if err := b.runCommand(ctx, step.Tool, step.Check.Command); err != nil {
			return fmt.Errorf("%s; %w", step.Check.Message, err)
		}
	}
	hasInstalledModules := exists(filepath.Join(b.source, project.NodeModules)) // A setup command may serve only Python.
	b.mayHaveReadCode = b.mayHaveReadCode || hasInstalledModules && (step.CopiesCode || step.HasInstallScripts)
	return context.Cause(ctx)
}

// provideUV puts a borrowed uv on b.searchPath, unless this machine has its own.
func (b *builder) provideUV(ctx context.Context) (release func(), _ error) {
	if _, err := exec.LookPath("uv"); err == nil {
		return func() {}, nil
	}
	if b.cfg.FetchUV == nil {
		return nil, errors.New("the project has a uv.lock, but uv is not on the PATH: install it")
	}
	dir, release, err := b.cfg.FetchUV(ctx)
	if err != nil {
		return nil, fmt.Errorf("uv is not on the PATH, and cannot be copied here: %w: install it", err)
	}
	b.searchPath += ":" + dir
	return release, nil
}

// runCommand runs one command of a tool. No process that it starts outlives it, or this process.
func (b *builder) runCommand(ctx context.Context, tool project.Tool, command string) error {
	stepCtx, cancel := context.WithTimeout(ctx, buildTimeout)
	defer cancel()
	var output outputTail
	var tree platform.ProcessTree
	cmd := exec.CommandContext(stepCtx, "/bin/sh", "-c", command)
	cmd.Env = append(inheritedVariables(), "WEIR_ENV="+b.envDir, "PATH="+b.searchPath, "PWD="+b.source)
	// Before 25.3, pip may otherwise run setup.py itself, which records no origin and leaves the metadata in source.
	cmd.Env = slices.Insert(cmd.Env, 0, "PIP_USE_PEP517=1")
	cmd.Dir, cmd.Stdout, cmd.Stderr = b.source, &output, &output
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
		return fmt.Errorf("%s has not finished in %v%s", tool, buildTimeout, output.asSuffix())
	case err != nil && !errors.Is(err, exec.ErrWaitDelay):
		return fmt.Errorf("%s failed with %w%s", tool, err, output.asSuffix())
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
