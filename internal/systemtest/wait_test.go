package systemtest

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"weir/internal/cli/clitest"
	"weir/internal/tier"
)

// Tests with real processes share their machine with other tests. They therefore wait for conditions rather than for
// fixed times, and keep their input flowing until they have observed what they are testing.

// parallelUnlessMeasuring marks a test that mostly waits as parallel. In the figures tier, which measures performance,
// each test has the machine to itself.
func parallelUnlessMeasuring(t *testing.T) {
	if tier.Running != tier.Figures {
		t.Parallel()
	}
}

// parallelWithNodes is parallelUnlessMeasuring for a test that starts about n nodes at a time. It waits until the
// machine's budget has them. The test must have no parallel subtests.
func parallelWithNodes(t *testing.T, n int) {
	t.Helper()
	parallelUnlessMeasuring(t)
	tier.ReserveNodes(t, n)
}

// nodesOfUp estimates the processes of a "weir up": one for each role, a spare voter and the supervisor.
const nodesOfUp = 6

var startsCluster = regexp.MustCompile(`(?i)weir"? (up|start) `)

// nodesInScript estimates how many nodes a script runs on average. Few keep a cluster running for all their time.
func nodesInScript(text string) int {
	const nodesOfCluster = 4
	if startsCluster.MatchString(text) {
		return nodesOfCluster
	}
	return 1
}

// optionalTools matches the programs that tests and examples use, but that a POSIX system may lack.
var optionalTools = regexp.MustCompile(`\b(curl|ip|jq|nft|perl|python3)\b`)

// needTools ends the test if a pipeline file or shell script uses a tool that is not installed.
func needTools(t *testing.T, text string) {
	t.Helper()
	tier.Need(t, optionalTools.FindAllString(text, -1)...)
}

// generatorRole returns a tap role that emits the given number of lines at rate lines per second. Unlike counterRole,
// it resumes after a restart.
func generatorRole(lines, rate int) string {
	return fmt.Sprintf("{tap: {generate: {records: %d, size: 100, rate: %d}}, records: line}", lines, rate)
}

// counterRole returns a tap role that emits the numbers from 1 at rate lines per second, until stopCounter is called.
func counterRole(rate int) string {
	return fmt.Sprintf(`{records: line, tap: {exec: [perl, -e, '$| = 1; `+
		`do { print ++$n, "\n" for 1..%d; select(undef, undef, undef, 0.01) } until $n %% 100 == 0 && -e "end"; symlink $n, "last"']}}`, rate/100)
}

// stopCounter stops the counterRole that runs in dir, and returns its last number, which is a multiple of 100.
func stopCounter(t *testing.T, dir string) (last int) {
	t.Helper()
	touch(t, filepath.Join(dir, "end"))
	if !clitest.Eventually(func() bool {
		number, _ := os.Readlink(filepath.Join(dir, "last")) // A symlink is created atomically.
		last, _ = strconv.Atoi(number)
		return last > 0
	}) {
		t.Fatal("the counter does not end")
	}
	return last
}

// touch creates an empty file, as a signal to a program that waits for it.
func touch(t *testing.T, path string) {
	t.Helper()
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
}
