package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"hash/maphash"
	"math"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"weir/bench/internal/driver"
	"weir/internal/cli/benchharness"
)

// resourceUsage is what one benchmarked command and its child processes consumed. Work that a separate server does for
// the command shows up only in the wall time.
type resourceUsage struct {
	wall, cpu time.Duration
	peakRSS   int64 // in bytes, of the largest process
	udpSends  int64
}

// runShell runs a shell command in dir, and measures it.
func runShell(dir, command string) (resourceUsage, error) {
	cmd := exec.Command("sh", "-ec", command)
	cmd.Dir = dir
	sendsBefore, startedAt := countUDPSends(), time.Now()
	output, err := cmd.CombinedOutput()
	wall := time.Since(startedAt)
	if err != nil {
		return resourceUsage{}, fmt.Errorf("%s: %w: %s", command, err, bytes.TrimSpace(output))
	}
	state := cmd.ProcessState
	rss := int64(state.SysUsage().(*syscall.Rusage).Maxrss)
	if runtime.GOOS == "linux" { // getrusage(2) reports KiB on Linux.
		rss <<= 10
	}
	return resourceUsage{wall, state.UserTime() + state.SystemTime(), rss, countUDPSends() - sendsBefore}, nil
}

// medianUsage returns the median of each metric, taken independently.
func medianUsage(usages []resourceUsage) resourceUsage {
	return resourceUsage{
		wall:     benchharness.Median(usages, func(u resourceUsage) time.Duration { return u.wall }),
		cpu:      benchharness.Median(usages, func(u resourceUsage) time.Duration { return u.cpu }),
		peakRSS:  benchharness.Median(usages, func(u resourceUsage) int64 { return u.peakRSS }),
		udpSends: benchharness.Median(usages, func(u resourceUsage) int64 { return u.udpSends }),
	}
}

// resultDigest is an order-independent hash of a file's lines, by which the results of different tools are compared.
// Unlike sorting the lines, hashing them needs no memory. That matters because a forked child inherits its parent's peak
// RSS, so memory used here would inflate the peakRSS of the next command.
type resultDigest struct {
	lines int
	sum   uint64
}

var hashSeed = maphash.MakeSeed()

// digestFile computes the digest of a file. With asJSON, each line is normalized first, so that whitespace and the
// order of an object's fields do not matter.
func digestFile(path string, asJSON bool) (d resultDigest, err error) {
	f, err := os.Open(path)
	if err != nil {
		return d, err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	lines.Buffer(nil, 4<<20)
	for lines.Scan() {
		line := lines.Bytes()
		if d.lines++; asJSON {
			var doc any
			if err := json.Unmarshal(line, &doc); err != nil {
				return d, fmt.Errorf("line %d of the result: %w", d.lines, err)
			}
			line, _ = json.Marshal(doc) // A value decoded from JSON always encodes.
		}
		d.sum += maphash.Bytes(hashSeed, line)
	}
	return d, lines.Err()
}

// targetMeanRatio is the highest acceptable geometric mean of the ratios in a ratioSummary.
const targetMeanRatio = 0.8

// ratioSummary accumulates the ratio of weir's wall time to DuckDB's over several benchmark tasks.
type ratioSummary struct {
	taskCount  int
	logSum     float64 // sum of the ratios' logarithms, for the geometric mean
	worstRatio float64
	worstTask  string
}

func (s *ratioSummary) add(task string, ratio float64) {
	s.taskCount++
	s.logSum += math.Log(ratio)
	if ratio > s.worstRatio {
		s.worstRatio, s.worstTask = ratio, task
	}
}

func (s *ratioSummary) String() string {
	mean := math.Exp(s.logSum / float64(s.taskCount))
	return fmt.Sprintf("Beside DuckDB on %d jobs: geometric mean %.2f (target %s), worst %.2f on %q (target %s).",
		s.taskCount, mean, driver.FormatMaxTarget(mean, targetMeanRatio, ""),
		s.worstRatio, s.worstTask, driver.FormatMaxTarget(s.worstRatio, defaultMaxRatio, ""))
}
