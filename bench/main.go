// Bench runs everyday jobs by weir and by the tools that a user has already, on generated data. It checks that all give the same
// result, and prints a table of wall time, CPU time and peak memory. docs/figures.md has the method and the figures.
//
// It is a module of its own, so that weir does not depend on Benthos.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	"weir/bench/internal/driver"
)

// bench is one run of the command.
type bench struct {
	lines, runs int
	jobs, tools driver.NameFilter
	inputs      string

	dir    string // It has the inputs, and the commands run there.
	table  driver.Table
	duckDB summary
}

func main() {
	var b bench
	driver.CountFlag(&b.lines, "lines", 600_000, 100_000_000, "lines of each input")
	driver.RunsFlag(&b.runs, 5)
	b.jobs.RegisterFlag("jobs")
	b.tools.RegisterFlag("tools")
	flag.StringVar(&b.inputs, "inputs", "", "keep the inputs below this directory, and use them again")
	driver.Main("bench", b.all)
}

// all runs the jobs. A missed target is printed, and a wrong result is an error.
func (b *bench) all(ctx context.Context, scratch string) error {
	b.dir = filepath.Join(cmp.Or(b.inputs, scratch), strconv.Itoa(b.lines))
	if err := errors.Join(os.MkdirAll(b.dir, 0o755), generate(b.dir, b.lines), os.Setenv("N", strconv.Itoa(b.lines))); err != nil {
		return err
	}
	b.table = driver.NewTable(os.Stdout, "job", "tool", "wall", "CPU", "peak RSS", "weir's wall time, as a share of this", "target")
	var errs []error
	for _, j := range allJobs() {
		if !b.jobs.Matches(j.name) || ctx.Err() != nil {
			continue
		}
		j.tools = slices.DeleteFunc(slices.Clone(j.tools), func(t tool) bool { return !b.tools.Matches(t.name) || !b.installed(j, t) })
		costs, err := j.run(ctx, b.dir, b.runs)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", j.name, err))
			continue
		}
		b.print(j, costs)
	}
	if b.duckDB.jobs > 0 {
		fmt.Printf("\n%s\n", &b.duckDB)
	}
	return errors.Join(errs...)
}

// installed reports whether a tool can run, and says why not.
func (b *bench) installed(j job, t tool) bool {
	if j.env != "" && os.Getenv(j.env) == "" {
		b.table.PrintRow(j.name, t.name, "not run: "+j.env+" is not set")
		return false
	}
	for _, program := range []string{t.program, j.needs} {
		if _, err := exec.LookPath(program); program != "" && err != nil {
			b.table.PrintRow(j.name, t.name, "not run: "+program+" is not on PATH")
			return false
		}
	}
	return true
}

// print prints a row for each tool of a job.
func (b *bench) print(j job, costs [][]cost) {
	for i, t := range j.tools {
		c, share, target := median(costs[i]), "", ""
		if i > 0 && j.tools[0].program == "weir" {
			ratio := median(costs[0]).wall.Seconds() / c.wall.Seconds()
			share, target = fmt.Sprintf("%.2f", ratio), driver.FormatMaxTarget(ratio, t.target, "")
			if t.program == "duckdb" && !j.special {
				b.duckDB.add(j.name, ratio)
			}
		} else if t.program == "weir" {
			target = driver.FormatMaxTarget(c.wall.Seconds(), t.target, " s")
		}
		b.table.PrintRow(j.name, t.name, fmt.Sprintf("%.2f s", c.wall.Seconds()), fmt.Sprintf("%.2f s", c.cpu.Seconds()), fmt.Sprint(c.rss>>20, " MiB"), share, target)
	}
}

// run returns what each run of each tool has cost.
func (j job) run(ctx context.Context, dir string, runs int) ([][]cost, error) {
	if len(j.tools) == 0 {
		return nil, nil
	}
	for name, text := range j.files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			return nil, err
		}
	}
	if j.serve != nil {
		stop, err := j.serve(ctx, dir)
		if err != nil {
			return nil, err
		}
		defer stop()
	}
	if _, err := shell(dir, j.setup); err != nil {
		return nil, err
	}
	var want digest
	var first string
	return driver.RunInterleaved(ctx, runs, j.tools, func(t tool, _ int) (cost, error) {
		c, got, err := j.once(dir, t)
		switch {
		case err != nil:
			return c, fmt.Errorf("%s: %w", t.name, err)
		case got.lines == 0:
			return c, fmt.Errorf("%s has no result", t.name)
		case first == "":
			want, first = got, t.name
		case got != want:
			return c, fmt.Errorf("the result of %s (%d lines) is not that of %s (%d lines)", t.name, got.lines, first, want.lines)
		}
		return c, nil
	})
}

// once measures a tool, and reads its result.
func (j job) once(dir string, t tool) (c cost, d digest, err error) {
	if _, err := shell(dir, "rm -f out out.* .out.*; sync\n"+j.before); err != nil {
		return c, d, err
	}
	if c, err = shell(dir, t.command); err != nil {
		return c, d, err
	}
	if _, err := shell(dir, j.after); err != nil {
		return c, d, err
	}
	d, err = digestOf(filepath.Join(dir, "out"), j.json)
	return c, d, err
}
