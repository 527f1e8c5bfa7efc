// Nexmark runs queries q0 to q22 of the Nexmark benchmark (github.com/nexmark/nexmark) in weir and in DuckDB, over one
// file of generated events. It checks that both produce the same rows, and prints their times.
// The windowed queries also run over unbounded inputs: a followed file and a Kafka topic.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"os"
	"regexp"
	"slices"
	"time"

	"weir/bench/internal/driver"
	"weir/internal/cli/benchharness"
)

// targetMeanRatio is the highest acceptable geometric mean of the ratios of weir's wall time to DuckDB's.
const targetMeanRatio = 1.5

// benchRunner holds the flags of one invocation of the benchmark.
type benchRunner struct {
	workspace                // the scratch directory, and the path of the weir executable to measure
	eventCount, runsPerQuery int
	queryPattern             string
	includeUnbounded         bool
}

func main() {
	var b benchRunner
	driver.CountFlag(&b.eventCount, "events", 1_000_000, 1_000_000_000, "events")
	driver.RunsFlag(&b.runsPerQuery, 3)
	flag.StringVar(&b.queryPattern, "queries", ".*", "run only the queries whose whole names match this regular expression")
	flag.BoolVar(&b.includeUnbounded, "live", true, "also run the queries with windows over endless inputs")
	flag.StringVar(&b.weirPath, "weir", "weir", "the program to measure: a name on PATH, or an absolute path")
	driver.Main("nexmark", func(ctx context.Context, scratch string) error {
		b.dir = scratch
		return b.run(ctx, os.Stdout)
	})
}

// run generates the events, runs the selected queries, and prints the tables to w. A missed performance target is only
// printed, but a wrong result is an error.
func (b benchRunner) run(ctx context.Context, w io.Writer) error {
	names, err := regexp.Compile("^(" + b.queryPattern + ")$")
	if err != nil {
		return err
	}
	selected := slices.DeleteFunc(loadQueries(), func(q query) bool { return !names.MatchString(q.name) })
	if len(selected) == 0 {
		return errors.New("-queries must match one of q0 to q22")
	}
	if err := generateInputs(b.dir, b.eventCount); err != nil {
		return err
	}
	wantRows, err := b.benchBounded(ctx, w, selected)
	selected = slices.DeleteFunc(selected, func(q query) bool { return !q.isWindowed() })
	if err != nil || !b.includeUnbounded || len(selected) == 0 {
		return err
	}
	return b.benchUnbounded(ctx, w, selected, wantRows)
}

// benchBounded measures the queries over the file of events, and prints their table. For each query name, it returns a
// hash of the rows that DuckDB produced, against which the runs over unbounded input are checked.
func (b benchRunner) benchBounded(ctx context.Context, w io.Writer, selected []query) (map[string]rowDigest, error) {
	table := driver.NewTable(w, "query", "rows", "weir (s)", "DuckDB (s)", "ratio", "CPU ratio")
	wantRows := map[string]rowDigest{}
	var errs []error
	var wallLogSum, cpuLogSum float64
	for _, q := range selected {
		weir, duckdb, err := b.measureQuery(ctx, q)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", q.name, err))
			continue
		}
		wantRows[q.name] = duckdb.rows
		wallRatio := weir.wall.Seconds() / duckdb.wall.Seconds()
		cpuRatio := weir.cpu.Seconds() / duckdb.cpu.Seconds()
		wallLogSum += math.Log(wallRatio)
		cpuLogSum += math.Log(cpuRatio)
		table.PrintRow(q.name+" "+q.title, fmt.Sprint(weir.rows.count),
			formatCell(weir.wall.Seconds()), formatCell(duckdb.wall.Seconds()), formatCell(wallRatio), formatCell(cpuRatio))
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	n := float64(len(selected))
	mean := math.Exp(wallLogSum / n)
	table.PrintRow("geometric mean", "", "", "", formatCell(mean), formatCell(math.Exp(cpuLogSum/n)))
	if mean > targetMeanRatio {
		fmt.Fprintf(w, "\nThe target of %g is missed.\n", targetMeanRatio)
	}
	return wantRows, nil
}

func formatCell(value float64) string { return fmt.Sprintf("%.2f", value) }

// measureQuery runs a query several times in both tools, and returns the median result of each. The rows of the two
// tools are compared in every run.
func (b benchRunner) measureQuery(ctx context.Context, q query) (weir, duckdb runResult, err error) {
	// RunInterleaved repeats a measurement for each element of a list. This list has only q, so runs[0] holds all results.
	runs, err := driver.RunInterleaved(ctx, b.runsPerQuery, []query{q}, func(q query, _ int) (both [2]runResult, err error) {
		both[0], both[1], err = b.runInBothTools(q)
		return both, err
	})
	if err != nil {
		return weir, duckdb, err
	}
	return medianResult(runs[0], 0), medianResult(runs[0], 1), nil
}

// medianResult returns the median times of one tool: 0 for weir, or 1 for DuckDB.
func medianResult(runs [][2]runResult, tool int) runResult {
	return runResult{
		rows: runs[0][tool].rows,
		wall: benchharness.Median(runs, func(r [2]runResult) time.Duration { return r[tool].wall }),
		cpu:  benchharness.Median(runs, func(r [2]runResult) time.Duration { return r[tool].cpu }),
	}
}

// benchUnbounded runs each query once over each unbounded input, and prints their table.
func (b benchRunner) benchUnbounded(ctx context.Context, w io.Writer, selected []query, wantRows map[string]rowDigest) error {
	sources, stop, err := b.openUnboundedInputs(ctx)
	if err != nil {
		return err
	}
	defer stop()
	fmt.Fprintln(w)
	table := driver.NewTable(w, "query", sources[0].name+" (s)", sources[1].name+" (s)")
	for _, q := range selected {
		row := []string{q.name}
		for _, source := range sources {
			elapsed, err := b.runUnbounded(ctx, q, source, wantRows[q.name])
			if err != nil {
				return fmt.Errorf("%s, %s: %w", q.name, source.name, err)
			}
			row = append(row, formatCell(elapsed.Seconds()))
		}
		table.PrintRow(row...)
	}
	return nil
}
