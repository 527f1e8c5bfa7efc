package cli

import (
	"fmt"
	"log/slog"
	"time"

	"weir/sim"
)

// runSeed runs a scenario once. If stderr is a terminal, a line there shows the progress until the run ends.
func (r *simReporter) runSeed(s sim.Scenario, seed uint64) *sim.Result {
	cfg := sim.Config{Scenario: s, Seed: seed, Realtime: r.cfg.Realtime, Log: slog.New(newLogHandler(r.con.Out, r.cfg.LogLevel))}
	if !r.con.Live {
		return sim.Run(cfg)
	}
	start := time.Now()
	cfg.Log = slog.New(newLogHandler(r.con, r.cfg.LogLevel)) // The console keeps log lines above the progress.
	cfg.Progress = func(simulated time.Duration, undisturbed bool) {
		r.con.SetProgress(fmt.Sprintf("%s: %s, %.0f s elapsed", r.seedLabel(seed), simPhase(simulated, s.Length, undisturbed), time.Since(start).Seconds()))
	}
	defer r.con.SetProgress("")
	return sim.Run(cfg)
}

// seedLabel names the running seed, and for a range counts the seeds that are done.
func (r *simReporter) seedLabel(seed uint64) string {
	if r.cfg.Seeds.first == r.cfg.Seeds.last {
		return fmt.Sprintf("seed %d", seed)
	}
	return fmt.Sprintf("seed %d of %s (%d run, %d failed)", seed, r.cfg.Seeds.String(), r.summary.Seeds, len(r.summary.FailedSeeds))
}

// simPhase describes how far a run is. It shows hundredths of a second, since one second can take minutes while hundreds of nodes join.
func simPhase(simulated, length time.Duration, undisturbed bool) string {
	phase := fmt.Sprintf("simulated %.2f of %.0f s", simulated.Seconds(), length.Seconds())
	if simulated >= length {
		phase = "draining and checking"
	}
	if undisturbed {
		phase += " without faults"
	}
	return phase
}
