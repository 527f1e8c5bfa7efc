// Nexmark runs the queries q0 to q22 of the Nexmark benchmark (github.com/nexmark/nexmark) in weir and in DuckDB, over one file of
// generated events. It checks that both give the same rows, and prints the tables of docs/figures.md. The queries with windows also
// run over a followed file and a Kafka topic.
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
	"weir/internal/benchharness"
)

// target is the most that the geometric mean of weir's wall times, relative to DuckDB's, should be.
const target = 1.5

type config struct {
	site
	events, runs int
	only         string
	live         bool
}

func main() {
	var c config
	driver.CountFlag(&c.events, "events", 1_000_000, 1_000_000_000, "events")
	driver.RunsFlag(&c.runs, 3)
	flag.StringVar(&c.only, "queries", ".*", "run only the queries whose whole names match this regular expression")
	flag.BoolVar(&c.live, "live", true, "also run the queries with windows over endless inputs")
	flag.StringVar(&c.weir, "weir", "weir", "the program to measure: a name on PATH, or an absolute path")
	driver.Main("nexmark", func(ctx context.Context, scratch string) error {
		c.dir = scratch
		return c.run(ctx, os.Stdout)
	})
}

// run prints the tables. A missed target is printed, and a wrong result is an error.
func (c config) run(ctx context.Context, w io.Writer) error {
	names, err := regexp.Compile("^(" + c.only + ")$")
	if err != nil {
		return err
	}
	chosen := slices.DeleteFunc(queries(), func(q query) bool { return !names.MatchString(q.name) })
	if len(chosen) == 0 {
		return errors.New("-queries must match one of q0 to q22")
	}
	if err := generate(c.dir, c.events); err != nil {
		return err
	}
	answers, err := c.printBounded(ctx, w, chosen)
	chosen = slices.DeleteFunc(chosen, func(q query) bool { return !q.windowed() })
	if err != nil || !c.live || len(chosen) == 0 {
		return err
	}
	return c.printLive(ctx, w, chosen, answers)
}

// printBounded measures the queries over the file, and returns DuckDB's rows by the query's name.
func (c config) printBounded(ctx context.Context, w io.Writer, chosen []query) (map[string]rows, error) {
	table := driver.NewTable(w, "query", "rows", "weir (s)", "DuckDB (s)", "ratio", "CPU ratio")
	answers := map[string]rows{}
	var errs []error
	var wallLogs, cpuLogs float64
	for _, q := range chosen {
		weir, duckdb, err := c.medians(ctx, q)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", q.name, err))
			continue
		}
		answers[q.name] = duckdb.rows
		wall := weir.wall.Seconds() / duckdb.wall.Seconds()
		cpu := weir.cpu.Seconds() / duckdb.cpu.Seconds()
		wallLogs += math.Log(wall)
		cpuLogs += math.Log(cpu)
		table.PrintRow(q.name+" "+q.title, fmt.Sprint(weir.rows.count), cell(weir.wall.Seconds()), cell(duckdb.wall.Seconds()), cell(wall), cell(cpu))
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	n := float64(len(chosen))
	mean := math.Exp(wallLogs / n)
	table.PrintRow("geometric mean", "", "", "", cell(mean), cell(math.Exp(cpuLogs/n)))
	if mean > target {
		fmt.Fprintf(w, "\nThe target of %g is missed.\n", target)
	}
	return answers, nil
}

func cell(figure float64) string { return fmt.Sprintf("%.2f", figure) }

// medians measures a query in both tools. Each run of DuckDB is compared with the run of weir before it.
func (c config) medians(ctx context.Context, q query) (weir, duckdb result, err error) {
	runs, err := driver.RunInterleaved(ctx, c.runs, []query{q}, func(q query, _ int) (both [2]result, err error) {
		both[0], both[1], err = c.compare(q)
		return both, err
	})
	if err != nil {
		return weir, duckdb, err
	}
	return median(runs[0], 0), median(runs[0], 1), nil
}

func median(runs [][2]result, tool int) result {
	return result{
		rows: runs[0][tool].rows,
		wall: benchharness.Median(runs, func(r [2]result) time.Duration { return r[tool].wall }),
		cpu:  benchharness.Median(runs, func(r [2]result) time.Duration { return r[tool].cpu }),
	}
}

// printLive runs each query once over each endless input.
func (c config) printLive(ctx context.Context, w io.Writer, chosen []query, answers map[string]rows) error {
	sources, stop, err := c.openSources(ctx)
	if err != nil {
		return err
	}
	defer stop()
	fmt.Fprintln(w)
	table := driver.NewTable(w, "query", sources[0].name+" (s)", sources[1].name+" (s)")
	for _, q := range chosen {
		row := []string{q.name}
		for _, from := range sources {
			took, err := c.follow(ctx, q, from, answers[q.name])
			if err != nil {
				return fmt.Errorf("%s, %s: %w", q.name, from.name, err)
			}
			row = append(row, cell(took.Seconds()))
		}
		table.PrintRow(row...)
	}
	return nil
}
