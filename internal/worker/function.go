package worker

import (
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/shellcmd"
	"weir/internal/responsecache/importlist"
	"weir/internal/responsecache/readlist"
	"weir/internal/worker/frame"
	"weir/internal/worker/function"
	"weir/internal/worker/readwatch"
	"weir/internal/worker/remember"
)

// Function selects a Python or JavaScript function in the source file or Python module that Config.Exec names.
type Function struct {
	Name        string   // a function, a Python class, or "default" for the default export of a JavaScript module
	Interpreter []string `json:",omitempty"` // program and arguments; empty means python3 or node

	// Args is a JSON object of keyword arguments, or "". VariableArgs names the texts in it that come from variables.
	Args         string   `json:",omitempty"`
	VariableArgs []string `json:",omitempty"`
	// Input is the library whose table the function takes with Config.Slices: arrow, pandas or polars. If it is empty, the
	// function takes rows.
	Input string `json:",omitempty"`
	// TakesValues and TakesJSON are `input: python` and `input: json`.
	TakesValues bool `json:",omitempty"`
	TakesJSON   bool `json:"-"`
	// Threads, if above 1, is how many calls of a synchronous Python function each process makes concurrently.
	Threads int `json:"-"`
	// Shipped is set if the role's files come from another machine, so that a missing one may not have been shipped.
	Shipped bool `json:"-"`
	// HasResultPort is set if a function with Config.OutputFiles sends its results to the port "result", instead of ignoring them.
	HasResultPort bool `json:"-"`
	// CallerExplains is set if the command that has shipped the role says why a file is missing, so that no hint is needed.
	CallerExplains bool `json:"-"`
	// StopsAtBug makes a NameError or ReferenceError stop the run. It is set in a batch.
	StopsAtBug bool `json:"-"`
	// ProjectDir, if not "", is the absolute path of a further folder whose Python modules come before installed ones.
	ProjectDir string `json:"-"`
	// Reads, if not nil, gets what a Python function reports to have read. It is set by weir.
	Reads *readwatch.Recorder `json:"-"`
}

// DescribeFunction reports whether the role calls a function for JSON documents, and whether it has the key body.
func (p *program) DescribeFunction() (isFunction, hasBody bool) { return p.callsFunction, p.hasBody }

// resolveCommand finds the executable of the role, and sets the arguments and the environment of its processes.
func (p *program) resolveCommand(cfg Config) (err error) {
	p.Argv, p.Env = cfg.Exec, buildEnv(cfg)
	if cfg.Sh != "" && cfg.IgnoresPipeFailures {
		p.Argv = []string{"/bin/sh", "-c", cfg.Sh}
	} else if cfg.Sh != "" {
		p.Argv = []string{"/bin/sh", "-c", shellcmd.WithPipefail(cfg.Sh, cfg.OK)}
	}
	p.Name = filepath.Base(p.Argv[0])
	if cfg.Function != nil {
		return p.resolveFunction(cfg)
	}
	p.Path, err = cfg.findExecutable(p.Argv[0])
	return err
}

// resolveFunction replaces the command, a source file, by an interpreter that runs the embedded runner.
func (p *program) resolveFunction(cfg Config) error {
	language, err := function.LanguageOf(cfg.Exec[0])
	if err != nil {
		return err
	}
	interpreter := slices.Clone(cfg.Function.Interpreter)
	if len(interpreter) == 0 {
		interpreter = []string{language.Interpreter}
	}
	if inHome, hasTilde := strings.CutPrefix(interpreter[0], "~/"); hasTilde {
		home, err := os.UserHomeDir()
		if err != nil {
			return fmt.Errorf("find the interpreter %s: %w", interpreter[0], err)
		}
		interpreter[0] = filepath.Join(home, inHome)
	}
	path, err := cfg.findExecutable(interpreter[0])
	if err != nil && strings.Contains(interpreter[0], "/") {
		return fmt.Errorf("%w; weir ships no interpreter, so other nodes need it at an absolute path, below ~ or on their PATH", err)
	} else if err != nil {
		return fmt.Errorf("%w; install it, or set interpreter", err)
	}
	interpreter[0] = path
	settings := function.Settings{
		File: cfg.Exec[0], Name: cfg.Function.Name, RecordMax: p.MaxOutput - 1, OneCall: cfg.NonIdempotent, Tombstones: cfg.Tombstones,
		Args: cfg.Function.Args, VariableArgs: cfg.Function.VariableArgs, Threads: cfg.Function.Threads,
		OutputFiles: cfg.OutputFiles, StdoutPipe: true, ReportsImports: true, ProjectDir: cfg.Function.ProjectDir,
		HasResultPort: cfg.Function.HasResultPort, AlignsResults: cfg.getsDocumentBlocks(), Table: tableSettings(cfg, p.Attempts, p.Deadline),
		Merges: cfg.Document != nil && cfg.Document.Merge, StopsAtBug: cfg.Function.StopsAtBug, GivesBack: cfg.Procs != 1,
	}
	if cfg.Function.Shipped && !cfg.Function.CallerExplains {
		settings.MissingFileHint = function.ShippedFileHint
	}
	argv, env := language.Command(interpreter, settings)
	p.Name += ":" + cfg.Function.Name
	p.Path, p.Argv, p.Env = argv[0], argv, slices.Clip(append(p.Env, env...))
	return nil
}

// importHook returns the frame.Runner.OnImports that passes the modules of a function to its tracker.
func importHook(cfg Config, tracker *remember.ImportTracker) func([]frame.Module) {
	return func(modules []frame.Module) {
		for _, m := range modules {
			if cfg.Function.Shipped && !isShippedModule(cfg, m.Path) { // The way from the shipped files means nothing to the caller.
				dir, _ := filepath.EvalSymlinks(cfg.Dir) // The process runs there.
				m.Path = filepath.Join(dir, m.Path)
			}
			sum, _ := hex.DecodeString(m.SHA256) // A malformed hash matches no file.
			tracker.Add(importlist.Module{Path: m.Path, Digest: readlist.DigestOf(sum)})
		}
	}
}

// isShippedModule reports whether a path, relative to the working directory, stays within that directory or the project.
func isShippedModule(cfg Config, path string) bool {
	project := cfg.Function.ProjectDir
	return filepath.IsLocal(path) || project != "" && strings.HasPrefix(filepath.Join(cfg.Dir, path), project+"/")
}
