package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"weir/internal/tier"
)

var (
	digestLine = regexp.MustCompile(`(?m)^digest of .*: ([0-9a-f]{16})$`)
	buildLine  = regexp.MustCompile(`(?m)^replays with commit \S+, go1\.\S+, \w+/\w+$`)
)

// weirSim is the path of the program.
type weirSim string

// digests runs the program, and returns the digests in its report. The runs may violate guarantees.
func (w weirSim) digests(t *testing.T, args string, env ...string) (digests []string) {
	t.Helper()
	cmd := exec.Command(string(w), strings.Fields(args)...)
	cmd.Env = append(append(os.Environ(), "TMPDIR="+t.TempDir()), env...)
	out, err := cmd.CombinedOutput()
	for _, match := range digestLine.FindAllSubmatch(out, -1) {
		digests = append(digests, string(match[1]))
	}
	if len(digests) == 0 || !buildLine.Match(out) {
		t.Fatalf("weir-sim %s: %v, and no digest or build in:\n%s", args, err, out)
	}
	return digests
}

// besideBusyLoops calls f while two goroutines spin.
func besideBusyLoops(f func()) {
	var loops sync.WaitGroup
	defer loops.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for range 2 {
		loops.Go(func() {
			for ctx.Err() == nil {
			}
		})
	}
	f()
}

func TestWeirSim(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	supportedToolchain(t)
	program := weirSim(filepath.Join(t.TempDir(), "weir-sim"))
	must(t, build("weir/cmd/weir-sim", string(program)))
	t.Run("replays", program.testReplays)
	t.Run("only simulates", program.testOnlySimulates)
}

// Each seed runs three times: twice in a process of its own, and once after other seeds and beside busy loops.
func (w weirSim) testReplays(t *testing.T) {
	seen := make(map[string]bool)
	for _, c := range []struct {
		args  string // ends with the flag that takes the seed
		seeds int
	}{
		{"--chaos high --seed", tier.Size(1, 4)},
		{"--stateful --chaos high --seed", tier.Size(2, 12)},
		{"testdata/pipeline.yaml --nodes 3 --chaos medium --seed", tier.Size(1, 4)},
		{"--stateful --chaos low --scheduler-seed", 2},
	} {
		var inSequence []string
		besideBusyLoops(func() { inSequence = w.digests(t, fmt.Sprintf("%ss 1..%d", c.args, c.seeds), "GOMAXPROCS=4") })
		for i := range c.seeds {
			args, want := fmt.Sprintf("%s %d --check", c.args, i+1), inSequence[i]
			if got := w.digests(t, args); !slices.Equal(got, []string{want, want}) {
				t.Errorf("%s: got %v, want %s twice", args, got, want)
			}
			if seen[want] {
				t.Errorf("%s has the digest of another seed", args)
			}
			seen[want] = true
		}
	}
}

func (w weirSim) testOnlySimulates(t *testing.T) {
	for args, want := range map[string]string{
		"--realtime":                        "--realtime cannot replay exactly",
		"testdata/pipeline.yaml --programs": "--programs cannot replay exactly",
		"run testdata/pipeline.yaml":        "accepts at most 1 arg",
	} {
		cmd := exec.Command(string(w), strings.Fields(args)...)
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 2 || !strings.Contains(string(out), want) {
			t.Errorf("weir-sim %s: %v, %q; want exit code 2 and %q", args, cmd.ProcessState, out, want)
		}
	}
}
