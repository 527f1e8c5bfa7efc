// Package driver holds the code that the five benchmark programs share. Each of them compares several tools, such as
// weir, jq and DuckDB, on the same tasks. The package provides startup and cleanup, common flags, interleaved runs of
// the tools, and result tables. A program only defines how to measure one run of a tool, and what its table rows show.
package driver

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"regexp"
	"strconv"
	"strings"
	"syscall"
)

// Main is the entry point of a benchmark program. It parses the flags, calls run with a new temporary directory, and
// removes that directory afterwards. A signal cancels the context. If run fails, the process exits with code 1.
func Main(name string, run func(ctx context.Context, scratch string) error) {
	flag.Parse()
	if err := runInScratchDir(name, run); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
}

func runInScratchDir(name string, run func(context.Context, string) error) error {
	if flag.NArg() > 0 {
		return errors.New("it takes flags, and no arguments")
	}
	scratch, err := os.MkdirTemp("", "weir-"+name+"-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	return run(ctx, scratch)
}

// NameFilter selects tasks or tools by a regular expression on their names. The zero value selects everything.
type NameFilter struct{ pattern *regexp.Regexp }

// RegisterFlag defines the command-line flag that sets f. flagName is a plural noun such as "tools", since the help text
// also uses it to describe what is selected.
func (f *NameFilter) RegisterFlag(flagName string) {
	flag.Func(flagName, "run only the "+flagName+" whose names match this regular `expression`", func(text string) (err error) {
		f.pattern, err = regexp.Compile(text)
		return err
	})
}

// Matches reports whether the filter selects name.
func (f NameFilter) Matches(name string) bool { return f.pattern == nil || f.pattern.MatchString(name) }

// CountFlag defines a flag for an integer from 1 to maxValue, and sets *n to its default. The flag's help text is "the
// number of" followed by countedItems.
func CountFlag(n *int, name string, defaultValue, maxValue int, countedItems string) {
	*n = defaultValue
	flag.Func(name, fmt.Sprintf("the `number` of %s (default %d)", countedItems, defaultValue), func(text string) (err error) {
		if *n, err = strconv.Atoi(text); err != nil || *n < 1 || *n > maxValue {
			return fmt.Errorf("it must be from 1 to %d", maxValue)
		}
		return nil
	})
}

// RunsFlag defines the -runs flag.
func RunsFlag(n *int, defaultValue int) {
	CountFlag(n, "runs", defaultValue, 1000, "runs of each tool, whose median counts")
}

// RunInterleaved measures each tool runs times in round-robin order, so that drift in the machine's speed affects all
// tools equally. It returns the results indexed by tool and run. A tool that fails is not run again, and its earlier
// results are discarded.
func RunInterleaved[Tool, Result any](ctx context.Context, runs int, tools []Tool, measure func(t Tool, run int) (Result, error)) ([][]Result, error) {
	results, errs := make([][]Result, len(tools)), make([]error, len(tools))
	for run := range runs {
		for i, t := range tools {
			if errs[i] != nil {
				continue
			}
			r, err := measure(t, run)
			if ctx.Err() != nil {
				return make([][]Result, len(tools)), context.Cause(ctx)
			}
			results[i] = append(results[i], r)
			if err != nil {
				results[i], errs[i] = nil, err
			}
		}
	}
	return results, errors.Join(errs...)
}

// Table prints a Markdown table one row at a time, so that results appear as soon as they are measured.
type Table struct {
	w       io.Writer
	columns int
}

// NewTable prints the table's header.
func NewTable(w io.Writer, columns ...string) Table {
	t := Table{w, len(columns)}
	t.PrintRow(columns...)
	fmt.Fprintln(w, strings.Repeat("|---", len(columns))+"|")
	return t
}

// PrintRow prints a row, padded with empty cells to the width of the table.
func (t Table) PrintRow(cells ...string) {
	fmt.Fprintf(t.w, "| %s |%s\n", strings.Join(cells, " | "), strings.Repeat(" |", t.columns-len(cells)))
}

// FormatMaxTarget returns the table cell for a target that the measured value should not exceed. The cell shows the
// target, and says if it was missed. A target of 0 means that there is none, and gives an empty cell.
func FormatMaxTarget(value, target float64, unit string) string {
	return formatTarget(value <= target, target, unit)
}

// FormatMinTarget is like FormatMaxTarget, for a target that the measured value should at least reach.
func FormatMinTarget(value, target float64, unit string) string {
	return formatTarget(value >= target, target, unit)
}

func formatTarget(met bool, target float64, unit string) string {
	switch {
	case target == 0:
		return ""
	case met:
		return fmt.Sprintf("%g%s", target, unit)
	}
	return fmt.Sprintf("%g%s: missed", target, unit)
}
