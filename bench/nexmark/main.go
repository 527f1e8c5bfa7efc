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

	"weir/internal/base/harness"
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
	flag.IntVar(&c.events, "events", 1_000_000, "the number of events")
	flag.IntVar(&c.runs, "runs", 3, "runs of each tool, whose median counts")
	flag.StringVar(&c.only, "queries", ".*", "run only the queries whose whole names match this regular expression")
	flag.BoolVar(&c.live, "live", true, "also run the queries with windows over endless inputs")
	flag.StringVar(&c.weir, "weir", "weir", "the program to measure: a name on PATH, or an absolute path")
	flag.Parse()
	if err := c.run(context.Background(), os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "nexmark:", err)
		os.Exit(1)
	}
}

// run prints the tables. A missed target is printed, and a wrong result is an error.
func (c config) run(ctx context.Context, w io.Writer) error {
	names, err := regexp.Compile("^(" + c.only + ")$")
	if err != nil {
		return err
	}
	chosen := slices.DeleteFunc(queries(), func(q query) bool { return !names.MatchString(q.name) })
	if c.events < 1 || c.runs < 1 || len(chosen) == 0 {
		return errors.New("-events and -runs must be at least 1, and -queries must match one of q0 to q22")
	}
	if c.dir, err = os.MkdirTemp("", "weir-nexmark-"); err != nil {
		return err
	}
	defer os.RemoveAll(c.dir)
	if err := generate(c.dir, c.events); err != nil {
		return err
	}
	answers, err := c.printBounded(w, chosen)
	chosen = slices.DeleteFunc(chosen, func(q query) bool { return !q.windowed() })
	if err != nil || !c.live || len(chosen) == 0 {
		return err
	}
	return c.printLive(ctx, w, chosen, answers)
}

// printBounded measures the queries over the file, and returns DuckDB's rows by the query's name.
func (c config) printBounded(w io.Writer, chosen []query) (map[string]rows, error) {
	fmt.Fprintln(w, "| query | rows | weir (s) | DuckDB (s) | ratio | CPU ratio |\n|---|---|---|---|---|---|")
	answers := map[string]rows{}
	var errs []error
	var wallLogs, cpuLogs float64
	for _, q := range chosen {
		weir, duckdb, err := c.medians(q)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", q.name, err))
			continue
		}
		answers[q.name] = duckdb.rows
		wall := weir.wall.Seconds() / duckdb.wall.Seconds()
		cpu := weir.cpu.Seconds() / duckdb.cpu.Seconds()
		wallLogs += math.Log(wall)
		cpuLogs += math.Log(cpu)
		fmt.Fprintf(w, "| %s %s | %d | %.2f | %.2f | %.2f | %.2f |\n", q.name, q.title, weir.rows.count, weir.wall.Seconds(), duckdb.wall.Seconds(), wall, cpu)
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	n := float64(len(chosen))
	mean := math.Exp(wallLogs / n)
	fmt.Fprintf(w, "| geometric mean | | | | %.2f | %.2f |\n", mean, math.Exp(cpuLogs/n))
	if mean > target {
		fmt.Fprintf(w, "\nThe target of %g is missed.\n", target)
	}
	return answers, nil
}

// medians lets the tools take turns, so that a machine whose speed drifts slows both alike.
func (c config) medians(q query) (weir, duckdb result, err error) {
	ours := make([]result, c.runs)
	theirs := make([]result, c.runs)
	for i := range c.runs {
		if ours[i], theirs[i], err = c.compare(q); err != nil {
			return weir, duckdb, err
		}
	}
	return median(ours), median(theirs), nil
}

func median(runs []result) result {
	return result{
		rows: runs[0].rows,
		wall: harness.Median(runs, func(r result) time.Duration { return r.wall }),
		cpu:  harness.Median(runs, func(r result) time.Duration { return r.cpu }),
	}
}

// printLive runs each query once over each endless input.
func (c config) printLive(ctx context.Context, w io.Writer, chosen []query, answers map[string]rows) error {
	sources, stop, err := c.openSources(ctx)
	if err != nil {
		return err
	}
	defer stop()
	fmt.Fprintf(w, "\n| query | %s (s) | %s (s) |\n|---|---|---|\n", sources[0].name, sources[1].name)
	for _, q := range chosen {
		line := "| " + q.name + " |"
		for _, from := range sources {
			took, err := c.follow(ctx, q, from, answers[q.name])
			if err != nil {
				return fmt.Errorf("%s, %s: %w", q.name, from.name, err)
			}
			line += fmt.Sprintf(" %.2f |", took.Seconds())
		}
		fmt.Fprintln(w, line)
	}
	return nil
}
