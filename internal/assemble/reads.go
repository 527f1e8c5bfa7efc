package assemble

import (
	"os/exec"

	"weir/internal/worker/readwatch"
	"weir/internal/worker/workerconfig"
)

// recordReads makes the role's Recorder see each process of cfg. The node activates it in a run with a data directory.
func (b *roleBuilder) recordReads(cfg *workerconfig.Config) {
	f := b.plan.File()
	if b.result.Reads == nil { // A whole-input role may be configured more than once.
		b.result.Reads = &readwatch.Recorder{IsFunction: cfg.Function != nil, NewScope: func() readwatch.Scope {
			return readwatch.Scope{Source: f.ReadSource(b.name), Root: f.WatchedFolder(b.name), IsShipped: f.IsShipped(), Ignores: f.ReadFilter(b.name)}
		}}
	}
	recorder, adapt := b.result.Reads, cfg.BeforeStart
	if cfg.Function != nil {
		cfg.Function.Reads = recorder
	}
	cfg.BeforeStart = func(cmd *exec.Cmd) error {
		if recorder.BeforeStart(cmd); adapt != nil {
			return adapt(cmd)
		}
		return nil
	}
}
