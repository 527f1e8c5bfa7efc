package sim

import (
	"sync"
	"time"
)

// progressInterval is the wall-clock time between two calls of Config.Progress.
const progressInterval = 200 * time.Millisecond

// reportProgress lets the caller of Run show how far a long simulation has progressed. It starts a goroutine that calls
// Config.Progress periodically, until stop is called. The goroutine runs outside the simulation, so its ticker uses
// wall-clock time, and the nodes never wait for the callback.
func (r *simRun) reportProgress() (stop func()) {
	if r.cfg.Progress == nil {
		return func() {}
	}
	// r.real is set if the simulation runs the roles of a user's pipeline file, instead of synthetic work. The first such run
	// is the reference run. Each later one gets its output in cfg.Reference, so that field is nil only in the reference run.
	isReferenceRun := r.real != nil && r.real.cfg.Reference == nil
	done := make(chan struct{})
	var reporter sync.WaitGroup
	reporter.Go(func() {
		ticker := time.NewTicker(progressInterval)
		defer ticker.Stop()
		for {
			r.cfg.Progress(time.Duration(r.virtualNow.Load()), isReferenceRun)
			select {
			case <-done:
				return
			case <-ticker.C:
			}
		}
	})
	return func() {
		close(done)
		reporter.Wait()
	}
}
