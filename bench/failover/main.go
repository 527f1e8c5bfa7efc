//go:build linux

// Command failover measures how long three voters of weir and of etcd take from kill -9 of the leader to the next commit,
// on slow disks and long paths. Before the kill, each trial checks that the cluster forms, that both followers accept a
// change, and that the leader stays.
//
// The nodes are real processes. Each trial runs in namespaces of its own, so it needs no root and reaches no other network.
// It needs ip, strace and /dev/net/tun. Without etcd in the PATH, only weir is measured.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/bench/internal/driver"
)

// condition is a slowness that lasts throughout a trial.
type condition struct {
	Name      string
	Sync      time.Duration // added to each fsync and fdatasync
	RoundTrip time.Duration
	OnlyLast  bool    // only the last node is slow, and it starts as a follower
	Target    float64 // the most seconds that weir's median failover should take; 0 if there is no target
}

func (c condition) isSlow(node int) bool { return !c.OnlyLast || node == nodeCount-1 }

func allConditions() []condition {
	all := []condition{{Name: "quick machines"}}
	for _, c := range []condition{
		{Name: "syncs of 150 ms", Sync: 150 * time.Millisecond, Target: 6},
		{Name: "syncs of 500 ms", Sync: 500 * time.Millisecond, Target: 20},
		{Name: "round trips of 600 ms", RoundTrip: 600 * time.Millisecond, Target: 8},
		{Name: "round trips of 1200 ms", RoundTrip: 1200 * time.Millisecond, Target: 15},
	} {
		one := c
		one.Name, one.OnlyLast = c.Name+", one voter", true
		c.Name += ", all voters"
		all = append(all, one, c)
	}
	return all
}

// options holds the flags.
type options struct {
	programs          map[string]*string // by tool
	conditions, tools driver.NameFilter
	runs, parallel    int
	logDir            string
}

func main() {
	if encoded := os.Getenv(trialEnvVar); encoded != "" {
		if err := serveTrial(encoded); err != nil {
			log.Fatal(err)
		}
		return
	}
	o := options{programs: map[string]*string{
		"weir": flag.String("weir", "weir", "the `program` to measure"),
		"etcd": flag.String("etcd", "etcd", "the `program` to compare it with"),
	}}
	o.conditions.RegisterFlag("conditions")
	o.tools.RegisterFlag("tools")
	driver.RunsFlag(&o.runs, 3)
	driver.CountFlag(&o.parallel, "parallel", 4, 32, "trials that run concurrently")
	flag.StringVar(&o.logDir, "keep", "", "keep the nodes' logs and data in this `directory`, which must exist")
	driver.Main("failover", o.run)
}

// series is the trials of one tool under one condition.
type series struct {
	trial
	results []result
}

func (o *options) run(ctx context.Context, scratch string) error {
	if o.logDir != "" {
		scratch = o.logDir
	}
	all, err := o.selectSeries()
	if err != nil {
		return err
	}
	trials, ctx := errgroup.WithContext(ctx)
	trials.SetLimit(o.parallel)
	for run := range o.runs {
		for _, s := range all {
			trials.Go(func() (err error) {
				s.results[run], err = s.runIsolated(ctx, scratch)
				return err
			})
		}
	}
	if err := trials.Wait(); err != nil {
		return err
	}
	return printResults(all)
}

func (o *options) selectSeries() (all []series, err error) {
	var tools []trial
	for _, tool := range []string{"weir", "etcd"} {
		if !o.tools.Matches(tool) {
			continue
		}
		program, err := exec.LookPath(*o.programs[tool])
		if err == nil {
			program, err = filepath.Abs(program)
		}
		switch {
		case err == nil:
			tools = append(tools, trial{Tool: tool, Program: program})
		case *o.programs[tool] == "etcd":
			log.Printf("etcd is left out: %v", err)
		default:
			return nil, err
		}
	}
	for _, c := range allConditions() {
		for _, t := range tools {
			if t.Condition = c; o.conditions.Matches(c.Name) {
				all = append(all, series{t, make([]result, o.runs)})
			}
		}
	}
	if len(all) == 0 {
		return nil, errors.New("-conditions and -tools select nothing")
	}
	return all, nil
}

// printResults prints the medians. It returns an error if a trial of weir has failed.
func printResults(all []series) (err error) {
	table := driver.NewTable(os.Stdout, "condition", "tool", "forms, s", "followers commit", "leader stays", "failover, s", "target")
	for _, s := range all {
		var formed, failover []time.Duration
		var committed, stayed int
		for _, r := range s.results {
			formed, failover = append(formed, r.Formed), append(failover, r.Failover)
			if r.FollowersCommit {
				committed++
			}
			if r.LeaderStays {
				stayed++
			}
			if s.Tool == "weir" && r.Problem != "" {
				err = errors.Join(err, fmt.Errorf("%s: %s", s.Condition.Name, r.Problem))
			}
		}
		target := ""
		if s.Tool == "weir" {
			target = driver.FormatMaxTarget(median(failover).Seconds(), s.Condition.Target, " s")
		}
		share := func(n int) string { return fmt.Sprintf("%d of %d", n, len(s.results)) }
		table.PrintRow(s.Condition.Name, s.Tool, seconds(median(formed)), share(committed), share(stayed), seconds(median(failover)), target)
	}
	return err
}

func median(times []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(times))[len(times)/2]
}

func seconds(d time.Duration) string {
	if d == never {
		return "none"
	}
	return fmt.Sprintf("%.2f", d.Seconds())
}
