//go:build linux

// Command links measures how fast records travel from one process to another with weir, NATS, gRPC and raw QUIC. It runs
// on loopback, and on emulated networks with delay, packet loss or limited bandwidth. docs/figures.md describes the
// method and lists the results.
//
// Each measurement has two child processes, a sender and a receiver, which this program controls through their stdin and
// stdout. For weir, they run `weir bench-node`. For the other tools, they are copies of this program that obey the same
// requests. This program therefore contains none of weir's node code, and measures the binary that users get.
//
// Package driver provides the flags, run order and result tables that all benchmark programs share.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"time"

	"weir/bench/internal/driver"
	"weir/internal/cli/benchharness"
)

// benchRunner holds the flags of one invocation of the benchmark. A case is one workload on one network. A tool is one
// of the systems that are compared in a case, such as weir or NATS.
type benchRunner struct {
	caseFilter, toolFilter     driver.NameFilter
	runs                       int
	runDuration                time.Duration // how long one measurement lasts on loopback
	weirPath, previousWeirPath string        // the binary to measure, and an optional earlier release to compare it with
	profileDir                 string        // receives CPU profiles; empty for none
	scratchDir                 string
}

func main() {
	runtime.LockOSThread() // The children are killed when the thread that started them exits.
	if len(os.Args) == 2 && os.Args[1] == benchharness.ChildSubcommand {
		// This process was started as the sender or the receiver for a tool other than weir.
		if err := servePeer(os.Stdin, os.Stdout); err != nil {
			log.Fatal(err)
		}
		return
	}
	var b benchRunner
	b.caseFilter.RegisterFlag("cases")
	b.toolFilter.RegisterFlag("tools")
	driver.RunsFlag(&b.runs, 5)
	seconds := flag.Float64("seconds", 1, "length of a run on loopback; a run on another path takes four times as long")
	list := flag.Bool("list", false, "print the cases and their tools, and run nothing")
	flag.StringVar(&b.weirPath, "weir", "weir", "the weir `program` to measure")
	flag.StringVar(&b.previousWeirPath, "before", "", "an earlier weir `program`, to compare with on loopback, in far-text and in the paths cases")
	flag.StringVar(&b.profileDir, "profile", "", "write a CPU profile of each run of weir's two processes to this `directory`")
	driver.Main("links", func(ctx context.Context, scratch string) error {
		if !(*seconds >= 0.01 && *seconds <= 600) {
			return errors.New("-seconds must be 0.01 to 600")
		}
		b.runDuration, b.scratchDir = time.Duration(*seconds*float64(time.Second)), scratch
		return b.run(ctx, *list)
	})
}

// run runs the selected cases, or only prints them if listOnly is set.
func (b benchRunner) run(ctx context.Context, listOnly bool) error {
	selected := b.selectCases()
	if len(selected) == 0 {
		return errors.New("-cases and -tools select nothing; -list prints their names")
	}
	if listOnly {
		for _, c := range selected {
			fmt.Printf("%-24s %v\n", c.name, c.tools)
		}
		return nil
	}
	if b.profileDir != "" {
		if err := os.MkdirAll(b.profileDir, 0o755); err != nil {
			return err
		}
	}
	return b.runCases(ctx, selected)
}

// selectCases returns the cases that the flags select, each reduced to the selected tools.
func (b benchRunner) selectCases() (selected []benchCase) {
	for _, c := range allCases() {
		c.tools = slices.DeleteFunc(slices.Clone(c.tools), func(t tool) bool {
			return !b.toolFilter.Matches(string(t)) || t == weirPrevious && b.previousWeirPath == ""
		})
		if b.caseFilter.Matches(c.name) && len(c.tools) > 0 {
			selected = append(selected, c)
		}
	}
	return selected
}

// runCases runs those of the cases that this machine supports. If weir is slower than a case's target, that only shows
// in the result table. A run that fails is an error.
func (b benchRunner) runCases(ctx context.Context, cases []benchCase) error {
	if err := writeCertificate(b.scratchDir); err != nil {
		return err
	}
	if _, err := exec.LookPath(natsServerProgram); err != nil {
		fmt.Printf("NATS is not run, because %s is not on PATH.\n", natsServerProgram)
		for i := range cases {
			cases[i].tools = slices.DeleteFunc(cases[i].tools, tool.isNATS)
		}
	}
	if _, err := exec.LookPath(sshdProgram); err != nil {
		fmt.Printf("Links through ssh are not run, because there is no %s.\n", sshdProgram)
		for i := range cases {
			cases[i].tools = slices.DeleteFunc(cases[i].tools, func(t tool) bool { return t == weirSSH })
		}
	}
	if needsNamespaces := func(c benchCase) bool { return c.network != loopback }; os.Geteuid() != 0 && slices.ContainsFunc(cases, needsNamespaces) {
		fmt.Println("Only loopback is measured, because the other paths need root to make network namespaces.")
		cases = slices.DeleteFunc(cases, needsNamespaces)
	}
	// Show how well each kind of sample data compresses, because weir may compress the records that it sends.
	for _, data := range []string{dataText, dataRandom} {
		if err := b.printCompressibility(ctx, data); err != nil {
			return err
		}
	}
	fmt.Println()
	table := driver.NewTable(os.Stdout, tableColumns...)
	var errs []error
	for _, c := range cases {
		if err := b.runCase(ctx, c, table); ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", c.name, err))
		}
	}
	return errors.Join(errs...)
}

// runCase sets up the network of a case, measures each of its tools, and prints their table rows.
func (b benchRunner) runCase(ctx context.Context, c benchCase, table driver.Table) (err error) {
	// fetchCorpus obtains the sample data from the weir binary, and saves it in the scratch directory. The other tools'
	// senders cut their records from that file, so that all tools send the same data.
	if _, err := b.fetchCorpus(ctx, c.dataKind, c.recordBytes); err != nil {
		return err
	}
	endpoints, err := c.network.setUp(ctx)
	defer func() { err = errors.Join(err, endpoints.close()) }()
	if err != nil {
		return err
	}
	results, err := driver.RunInterleaved(ctx, b.runs, c.tools, func(t tool, run int) (runResult, error) {
		r, err := b.measureRun(ctx, c, t, endpoints, run)
		if err != nil {
			return r, fmt.Errorf("%s: %w", t, err)
		}
		return r, nil
	})
	if ctx.Err() != nil {
		return nil
	}
	byTool := make(map[tool][]runResult)
	for i, t := range c.tools {
		byTool[t] = results[i]
	}
	c.printRows(table, byTool)
	// Some networks are emulated by a relay that forwards packets in user space. If it was too slow to read them all, the
	// network lost more packets than intended, and the results are invalid.
	return errors.Join(err, endpoints.checkRelayDrops(ctx))
}
