package simcmd

import (
	"fmt"
	"log/slog"
	"time"

	"weir/internal/base/exact"
	"weir/sim"
)

// runSeed runs a scenario once for "weir sim". A simulation can take minutes, so if stderr is a terminal, a status line
// there shows the progress until the run ends.
func (r *reporter) runSeed(s sim.Scenario, seed uint64) *sim.Result {
	cfg := sim.Config{Scenario: s, Seed: seed, Realtime: r.cfg.Realtime, Log: slog.New(r.cfg.NewLogHandler(r.console.Out, r.cfg.LogLevel))}
	cfg.SchedulerSeed = r.schedulerSeed
	// The log would share the console's lock with the progress, which runs in real time and would disturb an exact replay.
	wouldDisturb := exact.Enabled && r.cfg.LogLevel <= slog.LevelError
	if !r.console.Live || wouldDisturb { // Live is set only if the console can display a status line.
		return sim.Run(cfg)
	}
	start := time.Now()
	cfg.Log = slog.New(r.cfg.NewLogHandler(r.console, r.cfg.LogLevel)) // the console prints log lines above the status line
	cfg.Progress = func(simulated time.Duration, isReference bool) {
		r.console.SetProgress(fmt.Sprintf("%s: %s, %.0f s elapsed", r.seedLabel(seed),
			formatSimPhase(simulated, s.Length, isReference), time.Since(start).Seconds()))
	}
	defer r.console.SetProgress("")
	return sim.Run(cfg)
}

// seedLabel returns the start of the status line. It names the current seed and, for a range of seeds, counts those
// that have finished.
func (r *reporter) seedLabel(seed uint64) string {
	if r.cfg.Seeds.first == r.cfg.Seeds.last {
		return r.runName(seed)
	}
	// summary.Seeds is the number of seeds that have finished.
	return fmt.Sprintf("seed %d of %s (%d run, %d failed)", seed, r.cfg.Seeds.String(), r.summary.Seeds, len(r.summary.FailedSeeds))
}

// formatSimPhase describes how far a run has progressed in virtual time. While hundreds of nodes join, one simulated
// second can take minutes, so the time is shown in hundredths of a second to keep the display moving. isReference is true
// during the reference run, which has no faults.
func formatSimPhase(simulated, length time.Duration, isReference bool) string {
	phase := fmt.Sprintf("simulated %.2f of %.0f s", simulated.Seconds(), length.Seconds())
	if simulated >= length {
		phase = "draining and checking"
	}
	if isReference {
		phase += " without faults"
	}
	return phase
}
