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
	"weir/internal/benchharness"
)

// cost is what a command and its children took. A server's work is only in wall.
type cost struct {
	wall, cpu time.Duration
	rss       int64 // bytes, of the largest process
}

// shell runs a command of sh in dir.
func shell(dir, command string) (cost, error) {
	cmd := exec.Command("sh", "-ec", command)
	cmd.Dir = dir
	began := time.Now()
	said, err := cmd.CombinedOutput()
	wall := time.Since(began)
	if err != nil {
		return cost{}, fmt.Errorf("%s: %w: %s", command, err, bytes.TrimSpace(said))
	}
	state := cmd.ProcessState
	rss := int64(state.SysUsage().(*syscall.Rusage).Maxrss)
	if runtime.GOOS == "linux" { // getrusage(2) counts KiB there
		rss <<= 10
	}
	return cost{wall, state.UserTime() + state.SystemTime(), rss}, nil
}

// median has the median of each figure.
func median(costs []cost) cost {
	return cost{
		wall: benchharness.Median(costs, func(c cost) time.Duration { return c.wall }),
		cpu:  benchharness.Median(costs, func(c cost) time.Duration { return c.cpu }),
		rss:  benchharness.Median(costs, func(c cost) int64 { return c.rss }),
	}
}

// digest is equal for two files that have the same lines, in any order. It needs no memory, which would count as that of the next
// command: a child begins with the peak of its parent.
type digest struct {
	lines int
	sum   uint64
}

var seed = maphash.MakeSeed()

// digestOf reads a file. With asJSON the order of an object's members and blanks do not count.
func digestOf(path string, asJSON bool) (d digest, err error) {
	f, err := os.Open(path)
	if err != nil {
		return d, err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		line := lines.Bytes()
		if d.lines++; asJSON {
			var doc any
			if err := json.Unmarshal(line, &doc); err != nil {
				return d, fmt.Errorf("line %d of the result: %w", d.lines, err)
			}
			line, _ = json.Marshal(doc) // it came from JSON
		}
		d.sum += maphash.Bytes(seed, line)
	}
	return d, lines.Err()
}

const meanTarget = 0.8

// summary collects weir's wall time as a share of DuckDB's.
type summary struct {
	jobs     int
	logSum   float64
	worst    float64
	worstJob string
}

func (s *summary) add(job string, ratio float64) {
	s.jobs++
	s.logSum += math.Log(ratio)
	if ratio > s.worst {
		s.worst, s.worstJob = ratio, job
	}
}

func (s *summary) String() string {
	mean := math.Exp(s.logSum / float64(s.jobs))
	return fmt.Sprintf("Beside DuckDB on %d jobs: geometric mean %.2f (target %s), worst %.2f on %q (target %s).",
		s.jobs, mean, driver.FormatMaxTarget(mean, meanTarget, ""), s.worst, s.worstJob, driver.FormatMaxTarget(s.worst, worstRatio, ""))
}
