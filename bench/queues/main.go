// Queues measures how many no-op jobs per second weir completes, compared with two job queues for Go: asynq, which uses
// Redis, and River, which uses Postgres. Each run starts fresh servers on loopback, configured to sync a job to disk before
// they accept it. docs/figures.md describes the method and lists the results.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"

	"weir/bench/internal/driver"
	"weir/internal/cli/benchharness"
)

// options holds the command-line flags. Their help texts in main explain each field.
type options struct {
	jobs, batchSize, clients, runs, poolSize int
	weirPath, workerRole, profileDir         string
	toolFilter                               driver.NameFilter
}

// tool is one queue configuration to measure, and one row of the result table.
type tool struct {
	name            string
	requiredProgram string // the tool is skipped if this is not on PATH
	// minRatio is set for a configuration of weir, and is 0 for a competitor. It is the target for the ratio of weir's jobs
	// per second to those of the fastest competitor.
	minRatio float64
	newQueue func() jobQueue
}

// tools returns all configurations. The number in a name counts weir's nodes, or asynq's worker servers.
func (o options) tools() []tool {
	return []tool{
		{name: "weir-1", minRatio: 1.11, newQueue: func() jobQueue { return &weirQueue{options: o, nodeCount: 1} }},
		{name: "weir-3", minRatio: 1, newQueue: func() jobQueue { return &weirQueue{options: o, nodeCount: 3} }},
		{name: "asynq-1", requiredProgram: "redis-server", newQueue: func() jobQueue { return &asynqQueue{options: o, serverCount: 1} }},
		{name: "asynq-16", requiredProgram: "redis-server", newQueue: func() jobQueue { return &asynqQueue{options: o, serverCount: 16} }},
		{name: "river", requiredProgram: "pg_virtualenv", newQueue: func() jobQueue { return &riverQueue{options: o} }},
	}
}

func main() {
	var o options
	driver.CountFlag(&o.jobs, "jobs", 20_000, 1_000_000, "jobs of a run")
	driver.CountFlag(&o.clients, "clients", 64, 1000, "concurrent clients")
	driver.CountFlag(&o.batchSize, "batch", 1, 1000, "jobs that a client submits in one call; asynq has no such call")
	driver.CountFlag(&o.poolSize, "conns", 8, 1000, "connections in River's pool")
	driver.RunsFlag(&o.runs, 5)
	o.toolFilter.RegisterFlag("tools")
	flag.StringVar(&o.weirPath, "weir", "weir", "the `program` to measure")
	flag.StringVar(&o.workerRole, "step", `{jq: ., capacity: 1000}`, "the `role` that does the jobs in weir")
	flag.StringVar(&o.profileDir, "profiles", "", "save CPU profiles of weir's nodes in this `directory`, one for each second")
	driver.Main("queues", func(ctx context.Context, _ string) error { return o.run(ctx) })
}

func (o options) run(ctx context.Context) error {
	if o.jobs < o.clients || o.jobs%o.batchSize != 0 {
		return errors.New("-jobs must be at least -clients, and a multiple of -batch")
	}
	var tools []tool
	for _, t := range o.tools() {
		if !o.toolFilter.Matches(t.name) {
			continue
		}
		if _, err := exec.LookPath(t.requiredProgram); t.requiredProgram != "" && err != nil {
			fmt.Fprintf(os.Stderr, "skipped %s: %v\n", t.name, err)
			continue
		}
		tools = append(tools, t)
	}
	if len(tools) == 0 {
		return errors.New("-tools selects none that is installed of weir-1, weir-3 (voters), asynq-1, asynq-16 (worker servers) and river")
	}
	return o.compareTools(ctx, tools)
}

// compareTools measures the tools in interleaved runs, and prints the table. A missed performance target is only
// printed, but a job that does not complete is an error.
func (o options) compareTools(ctx context.Context, tools []tool) error {
	rates, err := driver.RunInterleaved(ctx, o.runs, tools, func(t tool, _ int) (float64, error) {
		times, err := o.measureRun(ctx, t.newQueue()) // the times until all jobs were accepted, and until all were done
		if err != nil {
			return 0, fmt.Errorf("%s: %w", t.name, err)
		}
		fmt.Fprintf(os.Stderr, "%s: accepted after %.2f s, done after %.2f s\n", t.name, times.accepted.Seconds(), times.done.Seconds())
		return float64(o.jobs) / times.done.Seconds(), nil
	})
	if err != nil {
		return err
	}
	bestCompetitorRate := 0.0
	for i, t := range tools {
		if t.minRatio == 0 {
			bestCompetitorRate = max(bestCompetitorRate, median(rates[i]))
		}
	}
	table := driver.NewTable(os.Stdout, "queue", "jobs/s", "range", "to the best rival", "target")
	for i, t := range tools {
		rate := median(rates[i])
		row := []string{t.name, fmt.Sprintf("%.0f", rate), fmt.Sprintf("%.0f to %.0f", slices.Min(rates[i]), slices.Max(rates[i]))}
		if bestCompetitorRate > 0 {
			row = append(row, fmt.Sprintf("%.2f", rate/bestCompetitorRate), driver.FormatMinTarget(rate/bestCompetitorRate, t.minRatio, ""))
		}
		table.PrintRow(row...)
	}
	return nil
}

func median(rates []float64) float64 {
	return benchharness.Median(rates, func(r float64) float64 { return r })
}
