package cli

import (
	"context"
	"fmt"
	"time"

	"weir/node"
	"weir/node/api"
)

const (
	// goOnWait is how long up tries to have a pipeline go on that failed in an earlier run: far longer than its nodes take to start.
	goOnWait = 30 * time.Second
	// applyWait is how long one try may take.
	applyWait = 5 * time.Second
)

// onFailed ends the run, unless the failure is that of an earlier run in the data dir. Then it applies the file, so that the pipeline
// goes on where it was. It does that for one version only: the next failure is this run's.
func (f *fleet) onFailed(p api.Pipeline) {
	if f.earlier == 0 && f.cfg.again && p.RecordsIn == 0 {
		f.earlier = p.Version
	}
	switch {
	case f.earlier == 0 || p.Version != f.earlier:
		f.stop(f.cfg.failure(p))
	case time.Since(f.began) > goOnWait:
		p.Reason += fmt.Sprintf("; the run in %s cannot go on: choose another --data-dir", f.cfg.DataDir)
		f.stop(&node.FailedError{Pipeline: p})
	case p.GoesOn && f.last.Quorum && f.applyFile(p) && !f.wentOn:
		f.wentOn = true // the next status may still be of the failed version
		f.sayGoesOn(p)
	}
}

// applyFile tries once to put the file's pipeline in the place of p, and reports whether it did. A refusal stops the run.
func (f *fleet) applyFile(p api.Pipeline) bool {
	ctx, cancel := context.WithTimeout(context.Background(), applyWait)
	defer cancel()
	r, addr, name := revision(f.spec), "unix:"+f.socket, f.spec.Pipeline.Name
	r.Version = p.Version
	var plan api.Plan
	if api.Do(ctx, addr, api.Path("POST /v1/pipelines/%s/plan", name), r, &plan) == nil && plan.Refused != "" {
		f.stop(f.cfg.cannotGoOn(plan.Refused))
		return false
	}
	return api.Do(ctx, addr, api.Path("PUT /v1/pipelines/%s", name), r, &plan) == nil
}

func (f *fleet) sayGoesOn(p api.Pipeline) {
	f.con.line("weir: the run goes on where it had failed: " + p.Reason)
}

// cannotGoOn is the error of a file that the log in the data dir refuses.
func (cfg *upConfig) cannotGoOn(why string) error {
	return &exitError{exitConfig, fmt.Errorf("the run in %s cannot go on: %s; run the earlier file, or choose another --data-dir", cfg.DataDir, why)}
}

// failure is why the pipeline failed, and what that means for the next run in its data dir.
func (cfg *upConfig) failure(p api.Pipeline) error {
	if cfg.DataDir != "" && p.ExitCode != exitReaderGone {
		p.Reason += fmt.Sprintf("; when that is mended, the next run with --data-dir %s goes on", cfg.DataDir)
	}
	return &node.FailedError{Pipeline: p}
}
