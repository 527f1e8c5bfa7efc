// Sick measures what a slow, broken or flapping worker costs a batch. The nodes are real processes on loopback. Their workers sleep,
// so they do not compete for cores. docs/figures.md has the method and the figures.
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

// lineTime is how long a healthy worker takes for a line.
const lineTime = 10 * time.Millisecond

var healthy = worker{Takes: lineTime}

// trial is a batch on a new cluster.
type trial struct {
	name    string
	workers []worker
	ideal   bool    // It is compared with a perfect share of the lines, and not with the first trial.
	target  float64 // the largest ratio; 0 = none
}

func fourth(name string, w worker) trial {
	return trial{name: name, workers: []worker{healthy, healthy, healthy, w}, target: 1.2}
}

var trials = []trial{
	{name: "three alone", workers: []worker{healthy, healthy, healthy}, ideal: true},
	fourth("a fourth is 3 times slower", worker{Takes: 3 * lineTime}),
	fourth("a fourth is 30 times slower", worker{Takes: 30 * lineTime}),
	fourth("a fourth is 300 times slower", worker{Takes: 300 * lineTime}),
	fourth("a fourth is broken", worker{Broken: flapPeriod}),
	fourth("a fourth is flapping", worker{Takes: lineTime, Broken: flapPeriod / 2}),
	{name: "speeds 1, 2 and 4", workers: []worker{{Takes: 2 * lineTime}, healthy, {Takes: lineTime / 2}}, ideal: true, target: 1.15},
}

func main() {
	program := flag.String("weir", "weir", "the `program` to measure")
	var lines int
	driver.CountFlag(&lines, "lines", 6000, 1_000_000, "lines of a batch")
	var cases driver.NameFilter
	cases.RegisterFlag("cases")
	if text := os.Getenv(workerVariable); text != "" {
		if err := work(text); err != nil {
			log.Fatal(err)
		}
		return
	}
	driver.Main("sick", func(ctx context.Context, _ string) error {
		found, findErr := exec.LookPath(*program)
		weir, pathErr := filepath.Abs(found)
		if err := errors.Join(findErr, pathErr); err != nil {
			return err
		}
		return compare(ctx, weir, lines, cases)
	})
}

// compare runs the first trial, and those that cases selects. A missed target is printed, and a wrong or missing result is an error.
func compare(ctx context.Context, weir string, lines int, cases driver.NameFilter) error {
	table := driver.NewTable(os.Stdout, "workers", "batch", "relative to", "target")
	var alone time.Duration
	var errs []error
	for i, t := range trials {
		if i > 0 && !cases.Matches(t.name) {
			continue
		}
		took, err := measure(ctx, weir, t.workers, lines)
		if err != nil {
			table.PrintRow(t.name, "failed")
			errs = append(errs, fmt.Errorf("%s: %w", t.name, err))
			if i == 0 || ctx.Err() != nil {
				break
			}
			continue
		}
		if i == 0 {
			alone = took
		}
		table.PrintRow(t.row(took, alone, lines)...)
	}
	return errors.Join(errs...)
}

// row returns the cells of the table.
func (t trial) row(took, alone time.Duration, lines int) []string {
	base := trials[0].name
	ratio := took.Seconds() / alone.Seconds()
	if t.ideal {
		rate := 0.0
		for _, w := range t.workers {
			rate += 1 / w.Takes.Seconds()
		}
		base = "ideal"
		ratio = took.Seconds() * rate / float64(lines)
	}
	return []string{t.name, fmt.Sprintf("%.1f s", took.Seconds()), fmt.Sprintf("%s: %.2f", base, ratio), driver.FormatMaxTarget(ratio, t.target, "")}
}
