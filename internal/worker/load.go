package worker

import (
	"context"
	"io"
	"slices"
	"sync"
)

// TryLoad returns why the program of cfg cannot work, as far as that shows without a record:
//
//   - The shell must accept the syntax of cfg.Sh.
//   - A function must load. The error has its traceback.
//   - Any other long-running program must get as far as waiting for input.
//
// A program that runs once for each input is not started, since it would take an empty input for a real one.
func TryLoad(ctx context.Context, cfg Config) error {
	cfg.Procs = 1
	p, err := newProgram(cfg)
	if err == nil && cfg.Sh != "" {
		err = checkShellSyntax(ctx, cfg)
	}
	switch {
	case err != nil:
		return err
	case cfg.Function != nil:
		return loadFunction(ctx, p, cfg)
	case cfg.Line || cfg.Frame:
		return p.TryStart(ctx)
	}
	return nil
}

// checkShellSyntax makes the shell parse cfg.Sh without running it.
func checkShellSyntax(ctx context.Context, cfg Config) error {
	shell, err := newProgram(Config{Sh: cfg.Sh, IgnoresPipeFailures: true})
	if err != nil {
		return err
	}
	shell.Argv = slices.Insert(shell.Argv, 1, "-n")
	return shell.runOnce(ctx, nil, io.Discard, nil)
}

// loadFunction loads a function in a process that gets no record, and ends that process.
func loadFunction(ctx context.Context, p *program, cfg Config) error {
	processes := newFrameHandler(p, cfg).pool
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group.Go(func() { _ = processes.Run(ctx) }) // runs until ctx is done, and only returns its cause
	if err := processes.Load(ctx); err != nil {
		return err
	}
	_ = processes.Finish(ctx) // The function has loaded, even if its close fails.
	return nil
}
