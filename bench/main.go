// Bench runs everyday jobs by weir and by the tools that a user has already, on generated data. It checks that all give the same
// result, and prints a table of wall time, CPU time and peak memory. docs/figures.md has the method and the figures.
//
// It is a module of its own, so that weir does not depend on Benthos.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"

	"weir/internal/base/harness"
)

func main() {
	lines := flag.Int("lines", 600_000, "lines of each input")
	runs := flag.Int("runs", 5, "runs of each tool, whose median counts")
	only := flag.String("jobs", "", "run only the jobs whose names match this regular expression")
	tools := flag.String("tools", "", "run only the tools whose names match this regular expression")
	inputs := flag.String("inputs", "", "keep the inputs below this directory, and use them again")
	flag.Parse()
	if err := bench(*lines, *runs, *only, *tools, *inputs); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// bench runs the jobs. A missed target is printed, and a wrong result is an error.
func bench(lines, runs int, onlyJobs, onlyTools, inputs string) error {
	jobNames, jobErr := regexp.Compile(onlyJobs)
	toolNames, toolErr := regexp.Compile(onlyTools)
	if err := errors.Join(jobErr, toolErr); err != nil {
		return err
	}
	if lines < 1 || runs < 1 {
		return errors.New("-lines and -runs must be at least 1")
	}
	if inputs == "" {
		temp, err := os.MkdirTemp("", "weir-bench-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(temp)
		inputs = temp
	}
	dir := filepath.Join(inputs, strconv.Itoa(lines))
	if err := errors.Join(os.MkdirAll(dir, 0o755), generate(dir, lines), os.Setenv("N", strconv.Itoa(lines))); err != nil {
		return err
	}
	fmt.Println("| job | tool | wall | CPU | peak RSS | weir's wall time, as a share of this | target |\n|---|---|---|---|---|---|---|")
	var errs []error
	var duckDB summary
	for _, j := range allJobs() {
		if !jobNames.MatchString(j.name) {
			continue
		}
		j.tools = slices.DeleteFunc(slices.Clone(j.tools), func(t tool) bool { return !toolNames.MatchString(t.name) || !installed(j, t) })
		if err := j.run(dir, runs, &duckDB); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", j.name, err))
		}
	}
	if duckDB.jobs > 0 {
		fmt.Printf("\n%s\n", &duckDB)
	}
	return errors.Join(errs...)
}

// installed reports whether a tool can run, and says why not.
func installed(j job, t tool) bool {
	if j.env != "" && os.Getenv(j.env) == "" {
		fmt.Printf("| %s | %s | not run: %s is not set | | | | |\n", j.name, t.name, j.env)
		return false
	}
	for _, program := range []string{t.program, j.needs} {
		if _, err := exec.LookPath(program); program != "" && err != nil {
			fmt.Printf("| %s | %s | not run: %s is not on PATH | | | | |\n", j.name, t.name, program)
			return false
		}
	}
	return true
}

// run lets the tools take turns, so that a machine whose speed drifts slows all of them alike.
func (j job) run(dir string, runs int, duckDB *summary) error {
	for name, text := range j.files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			return err
		}
	}
	if len(j.tools) == 0 {
		return nil
	}
	if _, err := shell(dir, j.setup); err != nil {
		return err
	}
	costs := make([][]cost, len(j.tools))
	var want digest
	for run := range runs {
		for i, t := range j.tools {
			c, got, err := j.once(dir, t)
			if run == 0 && i == 0 {
				want = got
			}
			switch {
			case err != nil:
				return fmt.Errorf("%s: %w", t.name, err)
			case got.lines == 0:
				return fmt.Errorf("%s has no result", t.name)
			case got != want:
				return fmt.Errorf("the result of %s (%d lines) is not that of %s (%d lines)", t.name, got.lines, j.tools[0].name, want.lines)
			}
			costs[i] = append(costs[i], c)
		}
	}
	for i, t := range j.tools {
		c, share, target := median(costs[i]), "", ""
		if i > 0 && j.tools[0].program == "weir" {
			ratio := median(costs[0]).wall.Seconds() / c.wall.Seconds()
			share, target = fmt.Sprintf("%.2f", ratio), harness.Verdict(ratio, t.target, "")
			if t.program == "duckdb" {
				duckDB.add(j.name, ratio)
			}
		} else if t.program == "weir" {
			target = harness.Verdict(c.wall.Seconds(), t.target, " s")
		}
		fmt.Printf("| %s | %s | %.2f s | %.2f s | %d MiB | %s | %s |\n", j.name, t.name, c.wall.Seconds(), c.cpu.Seconds(), c.rss>>20, share, target)
	}
	return nil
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
