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
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"runtime"
	"slices"
	"syscall"
	"time"

	"weir/internal/base/harness"
)

// bench is one run of the command.
type bench struct {
	cases, tools *regexp.Regexp
	runs         int
	length       time.Duration // of a run on loopback
	weir, before string        // programs
	profiles     string        // a directory; "" = none
	dir          string        // for scratch files
}

func main() {
	runtime.LockOSThread() // The children are killed when the thread that started them ends.
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "links:", err)
		os.Exit(1)
	}
}

func run() (err error) {
	if len(os.Args) == 2 && os.Args[1] == harness.Verb {
		return serve(os.Stdin, os.Stdout)
	}
	var b bench
	cases := flag.String("cases", "", "run only the cases whose names match this regular expression")
	tools := flag.String("tools", "", "run only the tools whose names match this regular expression")
	seconds := flag.Float64("seconds", 1, "length of a run on loopback; a run on another path takes four times as long")
	list := flag.Bool("list", false, "print the cases and their tools, and run nothing")
	flag.IntVar(&b.runs, "runs", 5, "runs of each tool, whose median counts")
	flag.StringVar(&b.weir, "weir", "weir", "the weir `program` to measure")
	flag.StringVar(&b.before, "before", "", "an earlier weir `program`, to compare with on loopback")
	flag.StringVar(&b.profiles, "profile", "", "write a CPU profile of each run of weir's two processes to this `directory`")
	flag.Parse()
	var toolsErr error
	b.cases, err = regexp.Compile(*cases)
	b.tools, toolsErr = regexp.Compile(*tools)
	if err := errors.Join(err, toolsErr); err != nil {
		return err
	}
	if b.runs < 1 || !(*seconds >= 0.01 && *seconds <= 600) || flag.NArg() > 0 {
		return errors.New("-runs must be at least 1, -seconds must be 0.01 to 600, and there are no arguments")
	}
	b.length = time.Duration(*seconds * float64(time.Second))
	chosen := b.choose()
	if len(chosen) == 0 {
		return errors.New("-cases and -tools select nothing; -list prints their names")
	}
	if *list {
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
	if b.dir, err = os.MkdirTemp("", "weir-links-"); err != nil {
		return err
	}
	defer os.RemoveAll(b.dir)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	return b.all(ctx, chosen)
}

// choose returns the cases that the flags select, each with the selected tools.
func (b bench) choose() (chosen []benchCase) {
	for _, c := range allCases() {
		c.tools = slices.DeleteFunc(slices.Clone(c.tools), func(t tool) bool {
			return !b.tools.MatchString(string(t)) || t == weirBefore && b.before == ""
		})
		if b.cases.MatchString(c.name) && len(c.tools) > 0 {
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
	fmt.Print("\n" + tableHead)
	var errs []error
	for _, c := range cases {
		if err := b.one(ctx, c); ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", c.name, err))
		}
	}
	return errors.Join(errs...)
}

// one lets the tools of a case take turns, so that a machine whose speed drifts slows all of them alike.
func (b bench) one(ctx context.Context, c benchCase) (err error) {
	if _, err := b.corpus(ctx, c.data, c.size); err != nil {
		return err
	}
	ends, err := c.path.open(ctx)
	defer func() { err = errors.Join(err, ends.close()) }()
	if err != nil {
		return err
	}
	results, failed := make(map[tool][]result), make(map[tool]bool)
	for run := range b.runs {
		for _, t := range c.tools {
			if failed[t] {
				continue
			}
			r, runErr := b.measure(ctx, c, t, ends, run)
			if ctx.Err() != nil {
				return nil
			}
			results[t] = append(results[t], r)
			if runErr != nil {
				failed[t], err = true, errors.Join(err, fmt.Errorf("%s: %w", t, runErr))
				delete(results, t)
			}
		}
	}
	fmt.Print(c.rows(results))
	return errors.Join(err, ends.check(ctx))
}
