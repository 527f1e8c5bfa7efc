//go:build linux

// Links measures how fast records go from one process to another, by weir, NATS, gRPC and raw QUIC, on loopback and on paths with
// delay, loss or a low rate. docs/figures.md has the method and the figures.
//
// weir's two nodes are processes of `weir bench-node`. The ends of the other tools are processes of this program, which take the same
// orders. So it links none of weir's nodes, and measures the program as it is built for users.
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
	"weir/internal/benchharness"
)

// bench is one run of the command.
type bench struct {
	cases, tools driver.NameFilter
	runs         int
	length       time.Duration // of a run on loopback
	weir, before string        // programs
	profiles     string        // a directory; "" = none
	dir          string        // for scratch files
}

func main() {
	runtime.LockOSThread() // The children are killed when the thread that started them ends.
	if len(os.Args) == 2 && os.Args[1] == benchharness.ChildSubcommand {
		if err := serve(os.Stdin, os.Stdout); err != nil {
			log.Fatal(err)
		}
		return
	}
	var b bench
	b.cases.RegisterFlag("cases")
	b.tools.RegisterFlag("tools")
	driver.RunsFlag(&b.runs, 5)
	seconds := flag.Float64("seconds", 1, "length of a run on loopback; a run on another path takes four times as long")
	list := flag.Bool("list", false, "print the cases and their tools, and run nothing")
	flag.StringVar(&b.weir, "weir", "weir", "the weir `program` to measure")
	flag.StringVar(&b.before, "before", "", "an earlier weir `program`, to compare with on loopback")
	flag.StringVar(&b.profiles, "profile", "", "write a CPU profile of each run of weir's two processes to this `directory`")
	driver.Main("links", func(ctx context.Context, scratch string) error {
		if !(*seconds >= 0.01 && *seconds <= 600) {
			return errors.New("-seconds must be 0.01 to 600")
		}
		b.length, b.dir = time.Duration(*seconds*float64(time.Second)), scratch
		return b.run(ctx, *list)
	})
}

func (b bench) run(ctx context.Context, list bool) error {
	chosen := b.choose()
	if len(chosen) == 0 {
		return errors.New("-cases and -tools select nothing; -list prints their names")
	}
	if list {
		for _, c := range chosen {
			fmt.Printf("%-24s %v\n", c.name, c.tools)
		}
		return nil
	}
	if b.profiles != "" {
		if err := os.MkdirAll(b.profiles, 0o755); err != nil {
			return err
		}
	}
	return b.all(ctx, chosen)
}

// choose returns the cases that the flags select, each with the selected tools.
func (b bench) choose() (chosen []benchCase) {
	for _, c := range allCases() {
		c.tools = slices.DeleteFunc(slices.Clone(c.tools), func(t tool) bool {
			return !b.tools.Matches(string(t)) || t == weirBefore && b.before == ""
		})
		if b.cases.Matches(c.name) && len(c.tools) > 0 {
			chosen = append(chosen, c)
		}
	}
	return chosen
}

// all runs the cases. A missed target is printed, and a run that fails is an error.
func (b bench) all(ctx context.Context, cases []benchCase) error {
	if err := writeCertificate(b.dir); err != nil {
		return err
	}
	if _, err := exec.LookPath(natsServer); err != nil {
		fmt.Printf("NATS is not run, because %s is not on PATH.\n", natsServer)
		for i := range cases {
			cases[i].tools = slices.DeleteFunc(cases[i].tools, tool.isNATS)
		}
	}
	if far := func(c benchCase) bool { return c.path != loopback }; os.Geteuid() != 0 && slices.ContainsFunc(cases, far) {
		fmt.Println("Only loopback is measured, because the other paths need root to make network namespaces.")
		cases = slices.DeleteFunc(cases, far)
	}
	for _, data := range []string{text, random} {
		if err := b.describe(ctx, data); err != nil {
			return err
		}
	}
	fmt.Println()
	table := driver.NewTable(os.Stdout, columns...)
	var errs []error
	for _, c := range cases {
		if err := b.one(ctx, c, table); ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", c.name, err))
		}
	}
	return errors.Join(errs...)
}

// one measures the tools of a case, and prints their rows.
func (b bench) one(ctx context.Context, c benchCase, table driver.Table) (err error) {
	if _, err := b.corpus(ctx, c.data, c.size); err != nil {
		return err
	}
	ends, err := c.path.open(ctx)
	defer func() { err = errors.Join(err, ends.close()) }()
	if err != nil {
		return err
	}
	results, err := driver.RunInterleaved(ctx, b.runs, c.tools, func(t tool, run int) (result, error) {
		r, err := b.measure(ctx, c, t, ends, run)
		if err != nil {
			return r, fmt.Errorf("%s: %w", t, err)
		}
		return r, nil
	})
	if ctx.Err() != nil {
		return nil
	}
	byTool := make(map[tool][]result)
	for i, t := range c.tools {
		byTool[t] = results[i]
	}
	c.print(table, byTool)
	return errors.Join(err, ends.check(ctx))
}
