package simcmd

// This file has what weir-sim adds to "weir sim". There, a seed and a scheduler seed determine the entire history.

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"runtime"

	"weir/internal/base/exact"
	"weir/internal/failure/exitcode"
	"weir/sim"
	"weir/sim/internal/check"
)

// errStuck ends a series of runs in weir-sim, where the goroutines of a stuck run would take turns in the next one.
var errStuck = errors.New("a run is stuck, so no other can follow it in this process")

// checkExactFlags rejects the flags that this binary cannot support.
func checkExactFlags(cfg config) error {
	var problem string
	switch {
	case exact.Enabled && cfg.Programs:
		problem = "--programs cannot replay exactly: use weir sim"
	case exact.Enabled && cfg.Realtime:
		problem = "--realtime cannot replay exactly: use weir sim"
	case !exact.Enabled && cfg.SchedulerSeeds != seedRange{}:
		problem = "only weir-sim can seed the scheduler: build it with make sim-exact"
	default:
		return nil
	}
	return exitcode.Errorf(exitcode.Usage, "%s", problem)
}

// buildInfo has what must be equal for a run to replay. The JSON field names are stable.
type buildInfo struct {
	Commit string `json:"commit,omitempty"`
	Go     string `json:"go,omitempty"`
	Arch   string `json:"arch,omitempty"`
}

// writeBuildInfo prints the build of weir-sim as a line after prefix, and returns it. In weir it does nothing.
func writeBuildInfo(w io.Writer, prefix string) buildInfo {
	if !exact.Enabled {
		return buildInfo{}
	}
	b := buildInfo{exact.Commit, runtime.Version(), runtime.GOOS + "/" + runtime.GOARCH}
	fmt.Fprintf(w, "%sreplays with commit %s, %s, %s\n", prefix, b.Commit, b.Go, b.Arch)
	return b
}

// historyDigest returns the first 64 bits of the SHA-256 of a run's events.
func historyDigest(res *sim.Result) string {
	sum := sha256.New()
	for e := range cmp.Or(res.History, new(check.History)).Entries {
		fmt.Fprintln(sum, e.Seconds, e.Kind, e.Node, e.Record, e.Text)
	}
	return fmt.Sprintf("%.8x", sum.Sum(nil))
}

// reportDigest prints the digest of a run in weir-sim, and adds it to the summary.
func (r *reporter) reportDigest(res *sim.Result) {
	if exact.Enabled {
		digest := historyDigest(res)
		r.summary.Digests = append(r.summary.Digests, digest)
		fmt.Fprintf(r.w, "digest of %s: %s\n", r.runName(res.Seed), digest)
	}
}

// runName names the current run, which has the given seed.
func (r *reporter) runName(seed uint64) string {
	if !exact.Enabled || r.schedulerSeed == 0 {
		return fmt.Sprintf("seed %d", seed)
	}
	return fmt.Sprintf("seed %d with scheduler seed %d", seed, r.schedulerSeed)
}
