// Package driver is what the five benchmark programs share: how they start and end, their common flags, the turns of their tools, and
// their tables. Each program says only what a run of a tool is, and what its rows show.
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

// Main parses the flags, calls run with a new directory, and removes that. A signal ends the context, and an error exits with 1.
func Main(name string, run func(ctx context.Context, scratch string) error) {
	flag.Parse()
	if err := inScratch(name, run); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
}

func inScratch(name string, run func(context.Context, string) error) error {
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

// NameFilter selects rows by a regular expression. Its zero value selects all.
type NameFilter struct{ names *regexp.Regexp }

// RegisterFlag defines the flag that sets f. what is its name, and says what it selects, such as jobs.
func (f *NameFilter) RegisterFlag(what string) {
	flag.Func(what, "run only the "+what+" whose names match this regular `expression`", func(text string) (err error) {
		f.names, err = regexp.Compile(text)
		return err
	})
}

// Matches reports whether a name is selected.
func (f NameFilter) Matches(name string) bool { return f.names == nil || f.names.MatchString(name) }

// CountFlag defines a flag for a number from 1 to most, and gives n its default.
func CountFlag(n *int, name string, value, most int, usage string) {
	*n = value
	flag.Func(name, fmt.Sprintf("the `number` of %s (default %d)", usage, value), func(text string) (err error) {
		if *n, err = strconv.Atoi(text); err != nil || *n < 1 || *n > most {
			return fmt.Errorf("it must be from 1 to %d", most)
		}
		return nil
	})
}

// RunsFlag defines the flag -runs.
func RunsFlag(n *int, value int) {
	CountFlag(n, "runs", value, 1000, "runs of each tool, whose median counts")
}

// RunInterleaved lets the tools take turns, so that a machine whose speed drifts slows all of them alike. It returns the results of each tool. One
// that fails has none, and gets no further turn.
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

// Table is a table of Markdown that is printed row by row.
type Table struct {
	w       io.Writer
	columns int
}

// NewTable prints the head of a table.
func NewTable(w io.Writer, columns ...string) Table {
	t := Table{w, len(columns)}
	t.PrintRow(columns...)
	fmt.Fprintln(w, strings.Repeat("|---", len(columns))+"|")
	return t
}

// PrintRow prints a row. The cells that it lacks are empty.
func (t Table) PrintRow(cells ...string) {
	fmt.Fprintf(t.w, "| %s |%s\n", strings.Join(cells, " | "), strings.Repeat(" |", t.columns-len(cells)))
}

// FormatMaxTarget says whether a figure stays within its target. A target of 0 is none.
func FormatMaxTarget(figure, target float64, unit string) string {
	return verdict(figure <= target, target, unit)
}

// FormatMinTarget says whether a figure reaches its target. A target of 0 is none.
func FormatMinTarget(figure, target float64, unit string) string {
	return verdict(figure >= target, target, unit)
}

func verdict(met bool, target float64, unit string) string {
	switch {
	case target == 0:
		return ""
	case met:
		return fmt.Sprintf("%g%s", target, unit)
	}
	return fmt.Sprintf("%g%s: missed", target, unit)
}
