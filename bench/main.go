// Bench runs everyday data-processing jobs on generated data, with weir and with tools that a user already has. It
// checks that all tools produce the same result, and prints a table of wall time, CPU time and peak memory.
// docs/figures.md describes the method and lists the results.
//
// One of those tools is Benthos, a stream processor that is built from a Go module. The benchmarks are a separate module,
// so that weir does not depend on it.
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

// benchRunner holds the flags and the state of one invocation of the benchmark. A job here is one task, such as a
// filter or an aggregation, that each tool performs. It is unrelated to the jobs that are submitted to a cluster.
type benchRunner struct {
	lines, runs           int // lines in each input file, and runs of each tool
	jobFilter, toolFilter driver.NameFilter
	inputCacheDir         string // keeps the generated inputs between invocations; empty for a temporary directory

	workDir       string // holds the input files; all commands run here
	table         driver.Table
	duckDBSummary ratioSummary // the mean ratio of weir's wall time to DuckDB's, which is printed after the table
}

func main() {
	var b benchRunner
	driver.CountFlag(&b.lines, "lines", 600_000, 100_000_000, "lines of each input")
	driver.RunsFlag(&b.runs, 5)
	b.jobFilter.RegisterFlag("jobs")
	b.toolFilter.RegisterFlag("tools")
	flag.StringVar(&b.inputCacheDir, "inputs", "", "keep the inputs below this directory, and use them again")
	driver.Main("bench", b.runAll)
}

// runAll generates the inputs and runs the selected jobs. A job may set targets for how fast weir should be. A missed
// target only shows in the table, but a wrong result is an error.
func (b *benchRunner) runAll(ctx context.Context, scratch string) error {
	b.workDir = filepath.Join(cmp.Or(b.inputCacheDir, scratch), strconv.Itoa(b.lines))
	// The jobs' shell commands read the number of input lines from $N.
	if err := errors.Join(os.MkdirAll(b.workDir, 0o755), generateInputs(b.workDir, b.lines), os.Setenv("N", strconv.Itoa(b.lines))); err != nil {
		return err
	}
	// Some jobs copy a file from $EXAMPLES. `make bench` runs this program in the root of the repository.
	examples, err := filepath.Abs("examples")
	if err = errors.Join(err, os.Setenv("EXAMPLES", examples)); err != nil {
		return err
	}
	b.table = driver.NewTable(os.Stdout, "job", "tool", "wall", "CPU", "peak RSS", "weir's wall time, as a share of this", "target")
	var errs []error
	for _, j := range allJobs() {
		if !b.jobFilter.Matches(j.name) || ctx.Err() != nil {
			continue
		}
		j.tools = slices.DeleteFunc(slices.Clone(j.tools), func(t tool) bool { return !b.toolFilter.Matches(t.name) || !b.canRunTool(j, t) })
		usages, err := j.run(ctx, b.workDir, b.runs)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", j.name, err))
			continue
		}
		b.printRows(j, usages)
		if j.startInput != "" && len(usages) == 2 {
			b.printClusterCost(j, medianUsage(usages[0]), medianUsage(usages[1]))
		}
	}
	if b.duckDBSummary.taskCount > 0 {
		fmt.Printf("\n%s\n", &b.duckDBSummary)
	}
	return errors.Join(errs...)
}

// canRunTool reports whether tool t can run job j on this machine. If not, it prints a table row with the reason.
func (b *benchRunner) canRunTool(j benchJob, t tool) bool {
	if j.requiredEnv != "" && os.Getenv(j.requiredEnv) == "" {
		b.table.PrintRow(j.name, t.name, "not run: "+j.requiredEnv+" is not set")
		return false
	}
	for _, program := range []string{t.program, j.requiredProgram} {
		if _, err := exec.LookPath(program); program != "" && err != nil {
			b.table.PrintRow(j.name, t.name, "not run: "+program+" is not on PATH")
			return false
		}
	}
	return true
}

// printRows prints a table row for each tool of a job. usages[i] holds the measured runs of j.tools[i].
func (b *benchRunner) printRows(j benchJob, usages [][]resourceUsage) {
	for i, t := range j.tools {
		usage, ratioCell, target := medianUsage(usages[i]), "", ""
		// A job lists weir first, unless it was filtered out. On weir's own row, t.target is a limit in seconds. On the
		// other rows, it is a limit on the ratio of weir's wall time to that tool's.
		if i > 0 && j.tools[0].program == "weir" {
			ratio := medianUsage(usages[0]).wall.Seconds() / usage.wall.Seconds()
			ratioCell, target = fmt.Sprintf("%.2f", ratio), driver.FormatMaxTarget(ratio, t.target, "")
			if t.program == "duckdb" && !j.excludeFromMean {
				b.duckDBSummary.add(j.name, ratio)
			}
		} else if t.program == "weir" {
			target = driver.FormatMaxTarget(usage.wall.Seconds(), t.target, " s")
		}
		b.table.PrintRow(j.name, t.name, fmt.Sprintf("%.2f s", usage.wall.Seconds()), fmt.Sprintf("%.2f s", usage.cpu.Seconds()),
			fmt.Sprint(usage.peakRSS>>20, " MiB"), ratioCell, target)
	}
}

// run prepares the job and measures each of its tools repeatedly. runs is the number of repetitions. run returns the
// measurements, indexed by tool and run. Every run must produce the same non-empty result as the first one.
func (j benchJob) run(ctx context.Context, dir string, runs int) ([][]resourceUsage, error) {
	if len(j.tools) == 0 {
		return nil, nil
	}
	for name, text := range j.files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			return nil, err
		}
	}
	if j.startServer != nil {
		stop, err := j.startServer(ctx, dir)
		if err != nil {
			return nil, err
		}
		defer stop()
	}
	if _, err := runShell(dir, j.setup); err != nil {
		return nil, err
	}
	var want resultDigest
	var firstToolName string
	jsonDigests := make(digestCache)
	return driver.RunInterleaved(ctx, runs, j.tools, func(t tool, _ int) (resourceUsage, error) {
		usage, got, err := j.runOnce(dir, t, jsonDigests)
		switch {
		case err != nil:
			return usage, fmt.Errorf("%s: %w", t.name, err)
		case got.lines == 0:
			return usage, fmt.Errorf("%s has no result", t.name)
		case firstToolName == "":
			want, firstToolName = got, t.name
		case got != want:
			return usage, fmt.Errorf("the result of %s (%d lines) is not that of %s (%d lines)", t.name, got.lines, firstToolName, want.lines)
		}
		return usage, nil
	})
}

// digestCache maps the digest of a result's text to that of its JSON values. Decoding a result takes longer than most
// jobs, and each run of a tool normally writes the same lines.
type digestCache map[resultDigest]resultDigest

// runOnce measures one run of a tool. Every job leaves its result in the file "out". runOnce returns a digest of that
// file, a hash and a line count, by which the results of the tools are compared.
func (j benchJob) runOnce(dir string, t tool, jsonDigests digestCache) (usage resourceUsage, d resultDigest, err error) {
	const removeResult = "rm -rf out out.* .out.*; "
	var start resourceUsage
	if j.startInput != "" {
		if start, err = runShell(dir, removeResult+"INPUT="+j.startInput+"; "+t.command); err != nil {
			return usage, d, err
		}
	}
	if _, err := runShell(dir, removeResult+"sync\n"+j.beforeRun); err != nil {
		return usage, d, err
	}
	if usage, err = runShell(dir, t.command); err != nil {
		return usage, d, err
	}
	usage.wall, usage.cpu, usage.udpSends = usage.wall-start.wall, usage.cpu-start.cpu, usage.udpSends-start.udpSends
	if _, err := runShell(dir, j.afterRun); err != nil {
		return usage, d, err
	}
	result := filepath.Join(dir, "out")
	textDigest, err := digestFile(result, false)
	if err != nil || !j.isJSON {
		return usage, textDigest, err
	}
	if _, known := jsonDigests[textDigest]; !known {
		jsonDigests[textDigest], err = digestFile(result, true) // ignores whitespace and the order of fields
	}
	return usage, jsonDigests[textDigest], err
}
