// Package command works out how to start a role's processes: the executable, its arguments and its environment variables.
// For a function, that is an interpreter with the embedded runner of package function. It starts no process.
package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/internal/base/shellcmd"
	"weir/internal/record/tableslice"
	"weir/internal/worker/callfilter"
	"weir/internal/worker/function"
	"weir/internal/worker/proc"
	"weir/internal/worker/workerconfig"
)

// Resolve finds the executable of the role, and sets the arguments and the environment of its processes in p,
// whose limits must be set already.
func Resolve(p *proc.Program, cfg workerconfig.Config) (err error) {
	p.Argv, p.Env, p.SlotEnv = cfg.Exec, buildEnv(cfg), slotEnvFunc(cfg)
	if cfg.Sh != "" && cfg.IgnoresPipeFailures {
		p.Argv = []string{"/bin/sh", "-c", cfg.Sh}
	} else if cfg.Sh != "" {
		p.Argv = []string{"/bin/sh", "-c", shellcmd.WithPipefail(cfg.Sh, cfg.OK)}
	}
	p.Name = filepath.Base(p.Argv[0])
	if cfg.Function != nil {
		return resolveFunction(p, cfg)
	}
	p.Path, err = findExecutable(cfg, p.Argv[0])
	return err
}

// resolveFunction replaces the command, a source file, by an interpreter that runs the embedded runner.
func resolveFunction(p *proc.Program, cfg workerconfig.Config) error {
	language, err := function.LanguageOf(cfg.Exec[0])
	if err != nil {
		return err
	}
	interpreter, err := findInterpreter(cfg, language)
	if err != nil {
		return err
	}
	settings := function.Settings{
		File: cfg.Exec[0], Name: cfg.Function.Name, RecordMax: p.MaxOutput - 1, OneCall: cfg.NonIdempotent, Tombstones: cfg.Tombstones,
		Args: cfg.Function.Args, VariableArgs: cfg.Function.VariableArgs, Threads: cfg.Function.Threads,
		OutputFiles: cfg.OutputFiles, StdoutPipe: true, ReportsImports: true, ProjectDir: cfg.Function.ProjectDir,
		HasResultPort: cfg.Function.HasResultPort, AlignsResults: cfg.GetsDocumentBlocks(), Table: tableSettings(cfg, p.Attempts, p.Deadline),
		Merges: cfg.Document != nil && cfg.Document.Merge, StopsAtBug: cfg.Function.StopsAtBug, GivesBack: true,
		SplitsFiles: cfg.Function.SplitsFiles, HasUnder: cfg.Document != nil && cfg.Document.Under != "",
	}
	if cfg.Batch != nil && cfg.Slices == nil {
		settings.HasBatch, settings.BatchInput = true, cfg.Function.Input
	}
	if cfg.Function.Shipped && !cfg.Function.CallerExplains {
		settings.MissingFileHint = function.ShippedFileHint
	}
	argv, env := language.Command(interpreter, settings)
	p.Name += ":" + cfg.Function.Name
	p.Path, p.Argv, p.Env = argv[0], argv, slices.Clip(append(p.Env, env...))
	return nil
}

// findInterpreter returns the command of a function's interpreter, with the path of its executable.
func findInterpreter(cfg workerconfig.Config, language *function.Language) ([]string, error) {
	interpreter := slices.Clone(cfg.Function.Interpreter)
	if len(interpreter) == 0 {
		interpreter = []string{language.Interpreter}
	}
	if inHome, hasTilde := strings.CutPrefix(interpreter[0], "~/"); hasTilde {
		home, err := os.UserHomeDir()
		if err != nil {
			return nil, fmt.Errorf("find the interpreter %s: %w", interpreter[0], err)
		}
		interpreter[0] = filepath.Join(home, inHome)
	}
	path, err := findExecutable(cfg, interpreter[0])
	if err != nil && strings.Contains(interpreter[0], "/") {
		return nil, fmt.Errorf("%w; weir ships no interpreter, so other nodes need it at an absolute path, below ~ or on their PATH", err)
	} else if err != nil {
		return nil, fmt.Errorf("%w; install it, or set interpreter", err)
	}
	interpreter[0] = path
	return interpreter, nil
}

// Interpreter returns the command that starts a function's interpreter with other arguments than those of the runner.
func Interpreter(ctx context.Context, cfg workerconfig.Config, arguments ...string) (*exec.Cmd, error) {
	language, err := function.LanguageOf(cfg.Exec[0])
	if err != nil {
		return nil, err
	}
	interpreter, err := findInterpreter(cfg, language)
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, interpreter[0], slices.Concat(interpreter[1:], arguments)...)
	cmd.Dir, cmd.Env = cfg.Dir, buildEnv(cfg)
	return cmd, nil
}

// findExecutable is like lookUpExecutable, but searches the PATH in c.Env if there is one.
func findExecutable(c workerconfig.Config, name string) (string, error) {
	i := slices.IndexFunc(c.Env, func(kv string) bool { return strings.HasPrefix(kv, "PATH=") })
	if i < 0 || strings.Contains(name, "/") {
		return lookUpExecutable(name, c.Dir)
	}
	for _, dir := range filepath.SplitList(strings.TrimPrefix(c.Env[i], "PATH=")) {
		if path, err := lookUpExecutable(cmp.Or(dir, ".")+"/"+name, c.Dir); err == nil {
			return path, nil
		}
	}
	searched := "the PATH that env sets"
	if slices.ContainsFunc(c.Env, func(kv string) bool { return strings.HasPrefix(kv, "WEIR_ENV=") }) {
		searched = "PATH or in the project's environment"
	}
	return "", fmt.Errorf("run %s: no program of that name on %s%s", name, searched, notOnPathHint(name, c.Dir))
}

// lookUpExecutable returns the path of the file to run. A name with a slash is relative to dir. Any other name is
// searched for on PATH.
func lookUpExecutable(name, dir string) (string, error) {
	base := filepath.Base(name)
	if !strings.Contains(name, "/") {
		path, err := exec.LookPath(name)
		if errors.Is(err, exec.ErrNotFound) {
			return "", fmt.Errorf("run %s: no program of that name on PATH%s", base, notOnPathHint(name, dir))
		}
		return path, err // exec.ErrDot needs no further explanation
	}
	if !filepath.IsAbs(name) {
		name = filepath.Join(dir, name)
	}
	path, err := filepath.Abs(name)
	if err != nil {
		return "", fmt.Errorf("run %s: %w", base, err)
	}
	switch _, err = exec.LookPath(path); {
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("run %s: there is no file %s", base, path)
	case errors.Is(err, syscall.EISDIR):
		return "", fmt.Errorf("run %s: %s is a directory", base, path)
	case errors.Is(err, fs.ErrPermission):
		return "", fmt.Errorf("run %s: %s is not executable: chmod +x it", base, path)
	case err != nil:
		return "", fmt.Errorf("run %s: %w", base, err)
	}
	return path, nil
}

// notOnPathHint returns the text to append to the error for a program that is not on PATH, or "". It recognizes two
// mistakes: name is a file in dir that lacks the "./" prefix, or name is an entire command line.
func notOnPathHint(name, dir string) string {
	info, err := os.Stat(filepath.Join(dir, name))
	switch isFile := err == nil && info.Mode().IsRegular(); {
	case isFile && info.Mode()&0o111 != 0:
		return fmt.Sprintf(": to run the file of that name, write ./%s", name)
	case isFile:
		return fmt.Sprintf(": to run the file of that name, write ./%s and chmod +x it, or put its interpreter before it", name)
	case strings.Contains(name, " "):
		return ": give the program and each argument separately, as in exec: [PROGRAM, ARG], or use sh: 'COMMAND'"
	}
	return ""
}

// tableSettings returns what the runner must know about a role that takes slices, or nil for any other role.
func tableSettings(cfg workerconfig.Config, attempts int, deadline time.Duration) *function.TableSettings {
	if cfg.Slices == nil {
		return nil
	}
	document := cmp.Or(cfg.Document, new(workerconfig.Document))
	settings := &function.TableSettings{
		Input: cfg.Function.Input, Merges: document.Merge, Under: document.Under, Concurrency: workerconfig.WindowRecords,
		Attempts: attempts, MinBackoff: cfg.Slices.Backoff.Min.Seconds(), MaxBackoff: cfg.Slices.Backoff.Max.Seconds(),
		Deadline: deadline.Seconds(), DetectsOutages: !cfg.Slices.IgnoresOutages, MaxSliceBytes: tableslice.MaxUncompressedBytes,
	}
	switch {
	case cfg.Function.Threads > 1:
		settings.Concurrency = cfg.Function.Threads
	case cfg.Capacity > 0:
		procs := cmp.Or(cfg.Procs, platform.AvailableCPUs())
		settings.Concurrency = (cfg.Capacity + procs - 1) / procs
	}
	if cfg.Batch != nil {
		settings.Batch, settings.Concurrency = cfg.Batch.Lines, 1
	}
	if settings.Input != "" { // The calls that bisect a frame do not overlap.
		settings.Concurrency = 1
	}
	for _, picked := range callfilter.PickedFields(cfg.Body) {
		settings.Picked = append(settings.Picked, function.PickedColumn{Name: picked.Name, Column: picked.Field})
	}
	if column := callfilter.SingleField(cfg.Body); column != "" {
		settings.Picked, settings.PicksValue = []function.PickedColumn{{Name: column, Column: column}}, true
	}
	return settings
}
