// Queues measures empty jobs a second in weir, asynq and River. Each run starts new servers on loopback, which sync a job to disk before
// they accept it. docs/figures.md has the method and the figures.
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
	"weir/internal/benchharness"
)

// options are the flags.
type options struct {
	jobs, batch, clients, runs, conns int
	weir, step, profiles              string
	only                              driver.NameFilter
}

// tool is a row of the table.
type tool struct {
	name   string
	needs  string  // a program without which it is skipped
	target float64 // the least ratio to the best rival; 0: it is a rival
	new    func() queue
}

func (o options) tools() []tool {
	return []tool{
		{name: "weir-1", target: 1.11, new: func() queue { return &weirQueue{options: o, size: 1} }},
		{name: "weir-3", target: 1, new: func() queue { return &weirQueue{options: o, size: 3} }},
		{name: "asynq-1", needs: "redis-server", new: func() queue { return &asynqQueue{options: o, size: 1} }},
		{name: "asynq-16", needs: "redis-server", new: func() queue { return &asynqQueue{options: o, size: 16} }},
		{name: "river", needs: "pg_virtualenv", new: func() queue { return &riverQueue{options: o} }},
	}
}

func main() {
	var o options
	driver.CountFlag(&o.jobs, "jobs", 20_000, 1_000_000, "jobs of a run")
	driver.CountFlag(&o.clients, "clients", 64, 1000, "concurrent clients")
	driver.CountFlag(&o.batch, "batch", 1, 1000, "jobs that a client submits in one call; asynq has no such call")
	driver.CountFlag(&o.conns, "conns", 8, 1000, "connections in River's pool")
	driver.RunsFlag(&o.runs, 5)
	o.only.RegisterFlag("tools")
	flag.StringVar(&o.weir, "weir", "weir", "the `program` to measure")
	flag.StringVar(&o.step, "step", `{jq: ., capacity: 1000}`, "the `role` that does the jobs in weir")
	flag.StringVar(&o.profiles, "profiles", "", "save CPU profiles of weir's nodes in this `directory`, one for each second")
	driver.Main("queues", func(ctx context.Context, _ string) error { return o.run(ctx) })
}

func (o options) run(ctx context.Context) error {
	if o.jobs < o.clients || o.jobs%o.batch != 0 {
		return errors.New("-jobs must be at least -clients, and a multiple of -batch")
	}
	var tools []tool
	for _, t := range o.tools() {
		if !o.only.Matches(t.name) {
			continue
		}
		if _, err := exec.LookPath(t.needs); t.needs != "" && err != nil {
			fmt.Fprintf(os.Stderr, "skipped %s: %v\n", t.name, err)
			continue
		}
		tools = append(tools, t)
	}
	if len(tools) == 0 {
		return errors.New("-tools selects none that is installed of weir-1, weir-3 (voters), asynq-1, asynq-16 (worker servers) and river")
	}
	return o.compare(ctx, tools)
}

// compare runs the tools in turn. A missed target is printed, and a job that is not done is an error.
func (o options) compare(ctx context.Context, tools []tool) error {
	rates, err := driver.RunInterleaved(ctx, o.runs, tools, func(t tool, _ int) (float64, error) {
		took, err := o.measure(ctx, t.new())
		if err != nil {
			return 0, fmt.Errorf("%s: %w", t.name, err)
		}
		fmt.Fprintf(os.Stderr, "%s: accepted after %.2f s, done after %.2f s\n", t.name, took.accepted.Seconds(), took.done.Seconds())
		return float64(o.jobs) / took.done.Seconds(), nil
	})
	if err != nil {
		return err
	}
	best := 0.0
	for i, t := range tools {
		if t.target == 0 {
			best = max(best, median(rates[i]))
		}
	}
	table := driver.NewTable(os.Stdout, "queue", "jobs/s", "range", "to the best rival", "target")
	for i, t := range tools {
		rate := median(rates[i])
		row := []string{t.name, fmt.Sprintf("%.0f", rate), fmt.Sprintf("%.0f to %.0f", slices.Min(rates[i]), slices.Max(rates[i]))}
		if best > 0 {
			row = append(row, fmt.Sprintf("%.2f", rate/best), driver.FormatMinTarget(rate/best, t.target, ""))
		}
		table.PrintRow(row...)
	}
	return nil
}

func median(rates []float64) float64 {
	return benchharness.Median(rates, func(r float64) float64 { return r })
}
