package systemtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/internal/tier"
)

// slowStepScript waits 20 ms for each line. It waits without starting a process, so that 30 copies need little CPU.
const slowStepScript = `#!/bin/bash
exec 3<> <(:)
while read -r line; do read -r -t 0.02 -u 3; echo "$line"; done
`

const slowPipeline = `
pipeline: slow
graph: in -> work -> out
roles:
  in:   {tap: {file: in}}
  work: {exec: [./slow], procs: 1}
  out:  {sink: stdout}
`

// TestFigureSpread measures the speedup of a slow step on many nodes over one node. Each node runs one process and gets
// 20 s of work, so the input grows with the cluster, and the speedup is the ratio of lines per second.
func TestFigureSpread(t *testing.T) {
	tier.In(t, tier.Figures)
	tier.Need(t, "bash")
	const linesEach = 1000
	weir := buildWeir(t)
	baseline := make(map[string]time.Duration) // the time on one node, by subcommand
	for _, nodes := range []int{1, 3, 30} {
		target := map[int]float64{3: 2.7, 30: 25}[nodes]
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			dir, seed := t.TempDir(), servertest.FreeAddr()
			input := strings.Repeat("a line\n", nodes*linesEach)
			for name, text := range map[string]string{"slow": slowStepScript, "p.yaml": slowPipeline, "in": input} {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			startExecNodes(t, weir, seed, nodes)
			for _, args := range [][]string{{"run", "p.yaml"}, {"pipe", "-j", "1", "./slow"}} {
				cmd := exec.Command(weir, append(args, "--join", seed)...)
				cmd.Dir, cmd.Stdin, cmd.Stderr = dir, strings.NewReader(input), os.Stderr
				startedAt := time.Now()
				if out, err := cmd.Output(); err != nil || string(out) != input {
					t.Fatalf("%s printed %d bytes of %d: %v", args[0], len(out), len(input), err)
				}
				if took := time.Since(startedAt); nodes == 1 {
					baseline[args[0]] = took
				} else {
					tier.AtLeast(t, "times as fast as one node, "+args[0], float64(nodes)*baseline[args[0]].Seconds()/took.Seconds(), target)
				}
			}
		})
	}
}

// startExecNodes starts a cluster of nodes with --allow-exec for the duration of the test, and puts its secret in the
// environment.
func startExecNodes(t *testing.T, weir, seed string, nodes int) {
	socket := "unix:" + filepath.Join(clitest.SetRuntimeDir(t), "weir", "n0.sock")
	t.Setenv(secretEnv, strings.Repeat("0f", secretBytes))
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	for i := range nodes {
		cmd := exec.Command(weir, "start", "--allow-exec", "--id", fmt.Sprint("n", i), "--listen", seed)
		if i > 0 {
			cmd.Args = append(cmd.Args[:len(cmd.Args)-1], "127.0.0.1:0", "--join", seed)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	}
	for began := time.Now(); time.Since(began) < clitest.WaitTimeout; time.Sleep(100 * time.Millisecond) { // poll interval
		if out, _ := exec.Command(weir, "status", "--addr", socket).Output(); strings.Count(string(out), " allow-exec") == nodes {
			return
		}
	}
	t.Fatal("the nodes have not joined")
}
