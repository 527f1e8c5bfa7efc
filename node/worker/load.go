package worker

import (
	"context"
	"sync"
)

// LoadFunction loads the function of cfg in a process that gets no record, and ends that process. The error of a function that
// cannot load has its traceback. cfg.Function must be set, because no other program reports when it is ready.
func LoadFunction(ctx context.Context, cfg Config) error {
	cfg.Procs = 1
	p, err := newProgram(cfg)
	if err != nil {
		return err
	}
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
