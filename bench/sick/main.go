// Command sick is a benchmark. It measures how much an unhealthy worker delays a batch of lines. Such a worker is slow,
// always fails, or is flapping, that is, alternates between failing and working. The nodes are real weir processes on
// loopback. Their workers only sleep, so they do not compete for CPU cores.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"weir/bench/internal/driver"
)

// healthyLineTime is how long a healthy worker takes per line.
const healthyLineTime = 10 * time.Millisecond

// healthyWorker never fails. Its field Takes is the processing time per line.
var healthyWorker = workerBehavior{Takes: healthyLineTime}

// scenario is a set of workers that processes one batch on a new cluster.
type scenario struct {
	name    string
	workers []workerBehavior
	// compareWithIdeal selects the time by which the batch's time is divided. If it is set, that is the time for a perfect
	// distribution of the lines over the workers. Otherwise it is the time of the first scenario.
	compareWithIdeal bool
	maxRatio         float64 // the highest quotient that meets the performance target; 0 if there is no target
}

// withFourthWorker returns a scenario that adds w to three healthy workers.
func withFourthWorker(name string, w workerBehavior) scenario {
	return scenario{name: name, workers: []workerBehavior{healthyWorker, healthyWorker, healthyWorker, w}, maxRatio: 1.2}
}

var scenarios = []scenario{
	{name: "three alone", workers: []workerBehavior{healthyWorker, healthyWorker, healthyWorker}, compareWithIdeal: true},
	withFourthWorker("a fourth is 3 times slower", workerBehavior{Takes: 3 * healthyLineTime}),
	withFourthWorker("a fourth is 30 times slower", workerBehavior{Takes: 30 * healthyLineTime}),
	withFourthWorker("a fourth is 300 times slower", workerBehavior{Takes: 300 * healthyLineTime}),
	// A worker's time is divided into cycles of length flapPeriod, and Broken is how long it fails in each cycle.
	withFourthWorker("a fourth is broken", workerBehavior{Broken: flapPeriod}),
	withFourthWorker("a fourth is flapping", workerBehavior{Takes: healthyLineTime, Broken: flapPeriod / 2}),
	{name: "speeds 1, 2 and 4", workers: []workerBehavior{{Takes: 2 * healthyLineTime}, healthyWorker, {Takes: healthyLineTime / 2}},
		compareWithIdeal: true, maxRatio: 1.15},
}

func main() {
	program := flag.String("weir", "weir", "the `program` to measure")
	var lines int
	driver.CountFlag(&lines, "lines", 6000, 1_000_000, "lines of a batch") // the default and the maximum
	var scenarioFilter driver.NameFilter
	scenarioFilter.RegisterFlag("cases")
	// The nodes start this same executable as their worker program.
	if text := os.Getenv(workerEnvVar); text != "" {
		if err := runWorker(text); err != nil {
			log.Fatal(err)
		}
		return
	}
	driver.Main("sick", func(ctx context.Context, _ string) error {
		found, findErr := exec.LookPath(*program)
		weirPath, pathErr := filepath.Abs(found)
		if err := errors.Join(findErr, pathErr); err != nil {
			return err
		}
		return runScenarios(ctx, weirPath, lines, scenarioFilter)
	})
}

// runScenarios runs the first scenario, which is the baseline, and then those that scenarioFilter selects. A missed
// performance target is only printed, but a wrong or missing result is an error.
func runScenarios(ctx context.Context, weirPath string, lines int, scenarioFilter driver.NameFilter) error {
	table := driver.NewTable(os.Stdout, "workers", "batch", "relative to", "target")
	var baseline time.Duration
	var errs []error
	for i, s := range scenarios {
		if i > 0 && !scenarioFilter.Matches(s.name) {
			continue
		}
		elapsed, err := measureBatch(ctx, weirPath, s.workers, lines)
		if err != nil {
			table.PrintRow(s.name, "failed")
			errs = append(errs, fmt.Errorf("%s: %w", s.name, err))
			if i == 0 || ctx.Err() != nil {
				break
			}
			continue
		}
		if i == 0 {
			baseline = elapsed
		}
		table.PrintRow(s.tableRow(elapsed, baseline, lines)...)
	}
	return errors.Join(errs...)
}

// tableRow returns the cells of the scenario's row in the result table.
func (s scenario) tableRow(elapsed, baseline time.Duration, lines int) []string {
	baseName := scenarios[0].name
	ratio := elapsed.Seconds() / baseline.Seconds()
	if s.compareWithIdeal {
		rate := 0.0
		for _, w := range s.workers {
			rate += 1 / w.Takes.Seconds()
		}
		baseName = "ideal"
		ratio = elapsed.Seconds() * rate / float64(lines)
	}
	return []string{s.name, fmt.Sprintf("%.1f s", elapsed.Seconds()), fmt.Sprintf("%s: %.2f", baseName, ratio), driver.FormatMaxTarget(ratio, s.maxRatio, "")}
}
