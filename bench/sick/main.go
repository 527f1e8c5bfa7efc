// Sick measures what a slow, broken or flapping worker costs a batch. The nodes are real processes on loopback. Their workers sleep,
// so they do not compete for cores. docs/figures.md has the method and the figures.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"syscall"
	"time"

	"weir/internal/base/harness"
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
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "sick:", err)
		os.Exit(1)
	}
}

func run() error {
	if text := os.Getenv(workerVariable); text != "" {
		return work(text)
	}
	program := flag.String("weir", "weir", "the `program` to measure")
	lines := flag.Int("lines", 6000, "lines of a batch")
	only := flag.String("cases", "", "after the first case, run only those whose names match this regular expression")
	flag.Parse()
	if *lines < 1 || *lines > 1_000_000 {
		return errors.New("-lines must be from 1 to 1000000")
	}
	names, namesErr := regexp.Compile(*only)
	found, findErr := exec.LookPath(*program)
	weir, pathErr := filepath.Abs(found)
	if err := errors.Join(namesErr, findErr, pathErr); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return compare(ctx, weir, *lines, names)
}

// compare runs the trials. A missed target is printed, and a wrong or missing result is an error.
func compare(ctx context.Context, weir string, lines int, names *regexp.Regexp) error {
	fmt.Println("| workers | batch | relative to | target |\n|---|---|---|---|")
	var alone time.Duration
	var errs []error
	for i, t := range trials {
		if i > 0 && !names.MatchString(t.name) {
			continue
		}
		took, err := measure(ctx, weir, t.workers, lines)
		if err != nil {
			fmt.Printf("| %s | failed | | |\n", t.name)
			errs = append(errs, fmt.Errorf("%s: %w", t.name, err))
			if i == 0 || ctx.Err() != nil {
				break
			}
			continue
		}
		if i == 0 {
			alone = took
		}
		fmt.Println(t.row(took, alone, lines))
	}
	return errors.Join(errs...)
}

// row returns the line of the table.
func (t trial) row(took, alone time.Duration, lines int) string {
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
	return fmt.Sprintf("| %s | %.1f s | %s: %.2f | %s |", t.name, took.Seconds(), base, ratio, harness.Verdict(ratio, t.target, ""))
}
