package simcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"strings"
	"syscall"

	"weir/internal/base/exact"
	"weir/internal/failure/exitcode"
	"weir/node/api"
	"weir/sim"
	"weir/sim/internal/simmodel"
)

const (
	// maxShrinkRuns limits the candidates that --shrink runs. Each takes a few seconds.
	maxShrinkRuns = 200
	// ruleAborted stands for the guarantee of a run that has ended with an error, such as a deadlock.
	ruleAborted = "aborted"
)

// shrinkScenario implements --shrink. It prints the shortest scenario that it finds to violate the same guarantee as s,
// and shows its progress on stderr. run simulates a scenario with r.schedulerSeed.
func (r *reporter) shrinkScenario(ctx context.Context, s sim.Scenario, shape sim.Shape, run func(sim.Scenario) *sim.Result) error {
	failed, err := r.reproduce(s, run)
	if failed == nil {
		return err
	}
	rule, failedSchedulerSeed := ruleAborted, r.schedulerSeed
	if len(failed.Violations) > 0 {
		rule = failed.Violations[0].Rule
	}
	setup, faults := s.Split()
	fmt.Fprintf(r.console, "shrinking %s: %s\n", api.Plural(len(faults), "fault"), describeFailure(failed, rule))
	// The first signal ends the search after the current run. A second one ends the process.
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop)
	mustStop := func() bool { return ctx.Err() != nil || exact.IsBusy() }
	runs := 0
	shrunk := simmodel.ShrinkFaults(faults, maxShrinkRuns, func(candidate []string, attempt int) bool {
		shorter, err := sim.ParseScenario(s.Name, setup+strings.Join(candidate, ""), shape)
		if err != nil || mustStop() { // A remaining step may name a node that a removed step has added.
			return false
		}
		r.schedulerSeed = failedSchedulerSeed + uint64(attempt)
		res, outcome := run(shorter), "gone"
		if ctx.Err() != nil { // The signal may also have reached the programs of this run.
			return false
		}
		runs++
		fails := describeFailure(res, rule) != ""
		if fails {
			failed, failedSchedulerSeed, outcome = res, r.schedulerSeed, "still there"
		}
		fmt.Fprintf(r.console, "run %d of at most %d: with %s, the violation is %s\n",
			runs, maxShrinkRuns, api.Plural(len(candidate), "fault"), outcome)
		return fails
	})
	r.schedulerSeed, r.cfg.Chaos, r.cfg.Scenario = failedSchedulerSeed, "", "FILE"
	b := new(strings.Builder)
	fmt.Fprintf(b, "# %s\n# shrunk from %s to %d in %s\n", describeFailure(failed, rule),
		api.Plural(len(faults), "fault"), len(shrunk.Faults), api.Plural(runs, "run"))
	if !shrunk.Minimal || mustStop() {
		b.WriteString("# the search is incomplete: shrink this file to continue\n")
	}
	fmt.Fprintf(b, "# again: %s\n", r.reproCommand(failed.Seed))
	writeBuildInfo(b, "# digest "+historyDigest(failed)+"; ")
	if _, err := io.WriteString(r.w, b.String()+setup+strings.Join(shrunk.Faults, "")); err != nil {
		return fmt.Errorf("write the scenario: %w", err)
	}
	if ctx.Err() != nil {
		return exitcode.Wrap(exitcode.Interrupted, nil)
	}
	return exitcode.Wrap(exitcode.Failed, nil)
}

// reproduce returns the first run of s that fails, in a few interleavings. It returns nil if there is none.
func (r *reporter) reproduce(s sim.Scenario, run func(sim.Scenario) *sim.Result) (*sim.Result, error) {
	for range simmodel.ShrinkAttempts {
		res := run(s)
		if errors.Is(res.Err, sim.ErrUndisturbed) {
			return nil, res.Err
		}
		if !res.Held() {
			return res, nil
		}
		r.schedulerSeed++
	}
	fmt.Fprintf(r.console, "nothing to shrink: all guarantees held in %d runs\n", simmodel.ShrinkAttempts)
	return nil, nil
}

// describeFailure returns one line about the first violation of a rule, or "" if the run has none.
func describeFailure(res *sim.Result, rule string) (line string) {
	if rule == ruleAborted && res.Err != nil {
		line = "the simulation failed: " + res.Err.Error()
	}
	for _, v := range res.Violations {
		if v.Rule == rule {
			line = v.String()
			break
		}
	}
	line, _, _ = strings.Cut(line, "\n")
	return line
}
