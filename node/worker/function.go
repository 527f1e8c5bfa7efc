package worker

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/internal/worker/function"
)

// Function selects a Python or JavaScript function in the source file that Config.Exec names.
type Function struct {
	Name        string   // a function, a Python class, or "default" for the default export of a JavaScript module
	Interpreter []string `json:",omitempty"` // program and arguments; empty means python3 or node
}

// resolveCommand finds the executable of the role, and sets the arguments and the environment of its processes.
func (p *program) resolveCommand(cfg Config) (err error) {
	p.argv, p.env = cfg.Exec, buildEnv(cfg)
	if cfg.Sh != "" {
		p.argv = []string{"/bin/sh", "-c", cfg.Sh}
	}
	p.name = filepath.Base(p.argv[0])
	if cfg.Function != nil {
		return p.resolveFunction(cfg)
	}
	p.path, err = cfg.findExecutable(p.argv[0])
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
	path, err := cfg.findExecutable(interpreter[0])
	if err != nil && strings.Contains(interpreter[0], "/") {
		return fmt.Errorf("%w; weir ships no interpreter, so other nodes need it at an absolute path or on their PATH", err)
	} else if err != nil {
		return fmt.Errorf("%w; install it, or set interpreter", err)
	}
	interpreter[0] = path
	argv, variable := language.Command(interpreter, function.Settings{
		File: cfg.Exec[0], Name: cfg.Function.Name, RecordMax: p.maxOutput - 1,
		OneCall: cfg.NonIdempotent, Tombstones: cfg.Tombstones,
	})
	p.name += ":" + cfg.Function.Name
	p.path, p.argv, p.env = argv[0], argv, slices.Clip(append(p.env, variable))
	p.loadTimeout = function.LoadTimeout
	return nil
}

// hasFailedToLoad reports whether the process, which has exited, was a runner that could not find or compile its function.
func (p *pooledProcess) hasFailedToLoad() bool {
	isRunner := p.pool.loadTimeout > 0
	return isRunner && p.cmd.stdinBytesRead == 0 && p.cmd.ProcessState.ExitCode() == function.ExitNotLoadable
}

// isLoadingFunctionLocked reports whether the process is a runner that has read nothing yet. The caller must hold p.mu.
func (p *pooledProcess) isLoadingFunctionLocked() bool {
	if p.pool.loadTimeout == 0 || p.completedTask {
		return false
	}
	isRunning, stdin := !p.inGracePeriod && !p.cmd.hasExited(), p.cmd.watchedStdin
	return isRunning && stdin.written.Load() <= int64(stdin.unreadBytes())
}

// extendLoadingLocked restarts the deadline of a process that is loading, or returns the reason to kill it. The caller
// must hold p.mu.
func (p *pooledProcess) extendLoadingLocked() error {
	if time.Since(p.startedAt) >= p.pool.loadTimeout {
		return unusableOnNode(fmt.Errorf("cannot load %s: it took more than %v, and was killed: download its data in advance",
			p.pool.name, p.pool.loadTimeout))
	}
	p.startTimerLocked(p.pool.deadline)
	p.ticksLeft++ // Loading may end just before the next tick.
	return nil
}
