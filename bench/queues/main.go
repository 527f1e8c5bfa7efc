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
	"os/signal"
	"regexp"
	"slices"
	"syscall"
)

// options are the flags.
type options struct {
	jobs, batch, clients, runs, conns int
	weir, step, profiles              string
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
		{name: "weir-1", target: 2, new: func() queue { return &weirQueue{options: o, size: 1} }},
		{name: "weir-3", target: 1, new: func() queue { return &weirQueue{options: o, size: 3} }},
		{name: "asynq-1", needs: "redis-server", new: func() queue { return &asynqQueue{options: o, size: 1} }},
		{name: "asynq-16", needs: "redis-server", new: func() queue { return &asynqQueue{options: o, size: 16} }},
		{name: "river", needs: "pg_virtualenv", new: func() queue { return &riverQueue{options: o} }},
	}
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "queues:", err)
		os.Exit(1)
	}
}

func run() error {
	var o options
	flag.IntVar(&o.jobs, "jobs", 20_000, "jobs of a run")
	flag.IntVar(&o.clients, "clients", 64, "concurrent clients")
	flag.IntVar(&o.batch, "batch", 1, "jobs that a client submits in one call; asynq has no such call")
	flag.IntVar(&o.runs, "runs", 3, "runs of each tool")
	flag.IntVar(&o.conns, "conns", 8, "connections in River's pool")
	flag.StringVar(&o.weir, "weir", "weir", "the `program` to measure")
	flag.StringVar(&o.step, "step", `{jq: ., capacity: 1000}`, "the `role` that does the jobs in weir")
	flag.StringVar(&o.profiles, "profiles", "", "save CPU profiles of weir's nodes in this `directory`, one for each second")
	only := flag.String("tools", "", "a regular expression that selects from weir-1, weir-3 (voters), asynq-1, asynq-16 (worker servers) and river")
	flag.Parse()
	if o.runs < 1 || o.conns < 1 || o.clients < 1 || o.clients > 1000 || o.jobs < o.clients || o.jobs > 1_000_000 {
		return errors.New("-runs and -conns must be at least 1, -clients from 1 to 1000, and -jobs from -clients to 1000000")
	}
	if o.batch < 1 || o.batch > 1000 || o.jobs%o.batch != 0 {
		return errors.New("-batch must be from 1 to 1000, and divide -jobs")
	}
	names, err := regexp.Compile(*only)
	if err != nil {
		return err
	}
	var tools []tool
	for _, t := range o.tools() {
		if !names.MatchString(t.name) {
			continue
		}
		if _, err := exec.LookPath(t.needs); t.needs != "" && err != nil {
			fmt.Fprintf(os.Stderr, "skipped %s: %v\n", t.name, err)
			continue
		}
		tools = append(tools, t)
	}
	if len(tools) == 0 {
		return errors.New("-tools selects no tool that is installed")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return o.compare(ctx, tools)
}

// compare runs the tools in turn. A missed target is printed, and a job that is not done is an error.
func (o options) compare(ctx context.Context, tools []tool) error {
	rates := make([][]float64, len(tools))
	for range o.runs {
		for i, t := range tools {
			took, err := o.measure(ctx, t.new())
			if err != nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
			fmt.Fprintf(os.Stderr, "%s: accepted after %.2f s, done after %.2f s\n", t.name, took.accepted.Seconds(), took.done.Seconds())
			rates[i] = append(rates[i], float64(o.jobs)/took.done.Seconds())
		}
	}
	best := 0.0
	for i, t := range tools {
		if t.target == 0 {
			best = max(best, median(rates[i]))
		}
	}
	fmt.Println("| queue | jobs/s | range | to the best rival |\n|---|---|---|---|")
	for i, t := range tools {
		rate := median(rates[i])
		fmt.Printf("| %s | %.0f | %.0f to %.0f | %s |\n", t.name, rate, slices.Min(rates[i]), slices.Max(rates[i]), t.verdict(rate, best))
	}
	return nil
}

func (t tool) verdict(rate, best float64) string {
	switch {
	case best == 0:
		return ""
	case rate < t.target*best:
		return fmt.Sprintf("%.2f, missed the target of %g", rate/best, t.target)
	}
	return fmt.Sprintf("%.2f", rate/best)
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[len(sorted)/2] + sorted[(len(sorted)-1)/2]) / 2
}
