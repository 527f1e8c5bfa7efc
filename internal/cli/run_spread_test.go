package cli

import (
	"encoding/hex"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/servertest"
)

// slowStep waits 20 ms for each line. It starts no process for that, so that 30 of it need little CPU.
const slowStep = `#!/bin/bash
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

// TestFigureSpread measures how much faster a slow step is on many nodes than on one. Each node has one process, and 20 s of work. So
// one node has a part of the input, and the factor is that of the lines a second.
func TestFigureSpread(t *testing.T) {
	tier.In(t, tier.Figures)
	tier.Need(t, "bash")
	const linesEach = 1000
	weir := built(t)
	alone := make(map[string]time.Duration) // by verb
	for _, nodes := range []int{1, 3, 30} {
		target := map[int]float64{3: 2.7, 30: 25}[nodes]
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			dir, seed := t.TempDir(), servertest.FreeAddr()
			input := strings.Repeat("a line\n", nodes*linesEach)
			for name, text := range map[string]string{"slow": slowStep, "p.yaml": slowPipeline, "in": input} {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			startExecNodes(t, weir, seed, nodes)
			for _, args := range [][]string{{"run", "p.yaml"}, {"pipe", "-j", "1", "./slow"}} {
				cmd := exec.Command(weir, append(args, "--join", seed)...)
				cmd.Dir, cmd.Stdin, cmd.Stderr = dir, strings.NewReader(input), os.Stderr
				began := time.Now()
				if out, err := cmd.Output(); err != nil || string(out) != input {
					t.Fatalf("%s printed %d bytes of %d: %v", args[0], len(out), len(input), err)
				}
				if took := time.Since(began); nodes == 1 {
					alone[args[0]] = took
				} else {
					tier.AtLeast(t, "times as fast as one node, "+args[0], float64(nodes)*alone[args[0]].Seconds()/took.Seconds(), target)
				}
			}
		})
	}
}

// startExecNodes starts a cluster of nodes with --allow-exec for the time of a test, and puts its secret into the environment.
func startExecNodes(t *testing.T, weir, seed string, nodes int) {
	socket := "unix:" + filepath.Join(runtimeDir(t), "weir", "n0.sock")
	t.Setenv(secretEnv, hex.EncodeToString(newSecret()))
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
	for began := time.Now(); time.Since(began) < patience; time.Sleep(100 * time.Millisecond) { // between two looks
		if out, _ := exec.Command(weir, "status", "--addr", socket).Output(); strings.Count(string(out), " allow-exec") == nodes {
			return
		}
	}
	t.Fatal("the nodes have not joined")
}
