package cli

import (
	"fmt"
	"log/slog"
	"time"

	"weir/sim"
)

// runSeed runs a scenario once for "weir sim". A simulation can take minutes, so if stderr is a terminal, a status line
// there shows the progress until the run ends.
func (r *simReporter) runSeed(s sim.Scenario, seed uint64) *sim.Result {
	cfg := sim.Config{Scenario: s, Seed: seed, Realtime: r.cfg.Realtime, Log: slog.New(newLogHandler(r.con.Out, r.cfg.LogLevel))}
	if !r.con.Live { // The console displays no progress.
		return sim.Run(cfg)
	}
	start := time.Now()
	cfg.Log = slog.New(newLogHandler(r.con, r.cfg.LogLevel)) // the console prints log lines above the status line
	cfg.Progress = func(simulated time.Duration, isReference bool) {
		r.con.SetProgress(fmt.Sprintf("%s: %s, %.0f s elapsed", r.seedLabel(seed),
			formatSimPhase(simulated, s.Length, isReference), time.Since(start).Seconds()))
	}
	defer r.con.SetProgress("")
	return sim.Run(cfg)
}

// seedLabel returns the start of the status line. It names the current seed and, for a range of seeds, counts those
// that have finished.
func (r *simReporter) seedLabel(seed uint64) string {
	if r.cfg.Seeds.first == r.cfg.Seeds.last {
		return fmt.Sprintf("seed %d", seed)
	}
	return fmt.Sprintf("seed %d of %s (%d run, %d failed)", seed, r.cfg.Seeds.String(), r.summary.Seeds, len(r.summary.FailedSeeds))
}

// formatSimPhase describes how far a run has progressed. It shows hundredths of a second, because one simulated second
// can take minutes while hundreds of nodes join. isReference is true during the reference run, which has no faults.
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
