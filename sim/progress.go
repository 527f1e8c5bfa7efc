package sim

import (
	"sync"
	"time"
)

// progressInterval is the real time between two calls of Config.Progress.
const progressInterval = 200 * time.Millisecond

// reportProgress calls Config.Progress until stop is called. Its goroutine is outside the simulation, so its timer runs in real
// time, and the nodes never wait for the callback.
func (r *simRun) reportProgress() (stop func()) {
	if r.cfg.Progress == nil {
		return func() {}
	}
	undisturbed := r.real != nil && r.real.cfg.Reference == nil
	done := make(chan struct{})
	var reporter sync.WaitGroup
	reporter.Go(func() {
		ticker := time.NewTicker(progressInterval)
		defer ticker.Stop()
		for {
			r.cfg.Progress(time.Duration(r.virtualNow.Load()), undisturbed)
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
