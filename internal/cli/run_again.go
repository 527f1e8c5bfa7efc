package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"weir/internal/base/exit"
	"weir/node"
	"weir/node/api"
)

const (
	// goOnWait is how long up tries to have a pipeline go on that failed in an earlier run: far longer than its nodes take to start.
	goOnWait = 30 * time.Second
	// applyWait is how long one try may take.
	applyWait = 5 * time.Second
)

// resume is what a run knows of a failure that an earlier run has left in the data dir.
type resume struct {
	version uint64 // of the failed pipeline; 0: there is no such failure
	told    bool   // the user knows that the run goes on
}

// onFailed returns the error that ends the run, unless the failure is that of an earlier run. Then it applies the file, so that the
// pipeline goes on where it was. It does that for one version only: the next failure is this run's.
func (r *localRun) onFailed(p api.Pipeline, quorum bool) error {
	if r.resume.version == 0 && r.cfg.again && p.RecordsIn == 0 {
		r.resume.version = p.Version
	}
	switch {
	case r.resume.version == 0 || p.Version != r.resume.version:
		return r.cfg.failure(p)
	case time.Since(r.meter.began) > goOnWait:
		p.Reason += fmt.Sprintf("; the run in %s cannot go on: choose another --data-dir", r.cfg.DataDir)
		return &node.FailedError{Pipeline: p}
	case !p.GoesOn || !quorum:
		return nil
	}
	applied, err := r.applyFile(p)
	if applied && !r.resume.told {
		r.resume.told = true // the next status may still be of the failed version
		r.sayGoesOn(p)
	}
	return err
}

// applyFile tries once to put the file's pipeline in the place of p, and reports whether it did. Only a refusal is an error.
func (r *localRun) applyFile(p api.Pipeline) (bool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), applyWait)
	defer cancel()
	rev, addr := revision(r.spec), "unix:"+r.socket
	rev.Version = p.Version
	var plan api.Plan
	if api.Do(ctx, addr, api.Path("POST /v1/pipelines/%s/plan", p.Name), rev, &plan) == nil && plan.Refused != "" {
		return false, r.cfg.cannotGoOn(plan.Refused)
	}
	return api.Do(ctx, addr, api.Path("PUT /v1/pipelines/%s", p.Name), rev, &plan) == nil, nil
}

// sayGoesOn tells the user if the pipeline that was replaced had failed.
func (r *localRun) sayGoesOn(p api.Pipeline) {
	if p.State == "failed" {
		r.con.Line("weir: the run goes on where it had failed: " + p.Reason)
	}
}

// cannotGoOn is the error of a file that the log in the data dir refuses.
func (cfg *runConfig) cannotGoOn(why string) error {
	return exit.Errorf(exit.Config, "the run in %s cannot go on: %s; run the earlier file, or choose another --data-dir", cfg.DataDir, why)
}

// failure is why the pipeline failed, and what that means for the next run in its data dir.
func (cfg *runConfig) failure(p api.Pipeline) error {
	if cfg.DataDir != "" && p.ExitCode != exit.ReaderGone && !strings.Contains(p.Reason, "another --data-dir") {
		p.Reason += fmt.Sprintf("; when that is mended, the next run with --data-dir %s goes on", cfg.DataDir)
	}
	return &node.FailedError{Pipeline: p}
}
