package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const pipelineYAML = `pipeline: bench
graph: in -> work -> out
roles:
  in:   {tap: put}
  work: {exec: [./worker], mode: line, procs: 1}
  out:  {sink: {file: out}}
`

const (
	// bootstrapTimeout is a generous limit on the time until all nodes have joined.
	bootstrapTimeout = 30 * time.Second
	// linkSetupDelay gives the last node time to open its links before the measurement starts.
	linkSetupDelay = 2 * time.Second
)

// localCluster is a set of weir processes on loopback, for the benchmark that measures how much an unhealthy worker
// delays a pipeline. The first node accepts the input and runs the sink. Every other node runs one worker program.
type localCluster struct {
	weirPath, dir string
	nodes         []*exec.Cmd
}

// measureBatch starts a cluster, and returns how long `weir put` takes to send the given number of lines through it. The
// cluster has one worker for each element of behaviors, which says how slow or faulty that worker is. measureBatch checks
// that each line reaches the output exactly once. It gives up after about the time that one healthy worker alone would
// need for all lines.
func measureBatch(ctx context.Context, weirPath string, behaviors []workerBehavior, lines int) (time.Duration, error) {
	dir, err := os.MkdirTemp("", "weir-sick-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	c := &localCluster{weirPath: weirPath, dir: dir}
	defer c.killNodes()
	if err := c.bootstrap(ctx, behaviors); err != nil {
		return 0, err
	}
	want := make([]string, lines)
	for i := range want {
		want[i] = fmt.Sprintf("%07d\n", i)
	}
	putCtx, cancel := context.WithTimeout(ctx, linkSetupDelay+time.Duration(lines)*healthyLineTime)
	defer cancel()
	put := c.weirCommand(putCtx, "put", "bench")
	put.Stdin = strings.NewReader(strings.Join(want, ""))
	startedAt := time.Now()
	output, err := put.CombinedOutput()
	elapsed := time.Since(startedAt)
	if err != nil {
		return 0, fmt.Errorf("weir put, after %.0f s: %w: %s", elapsed.Seconds(), err, bytes.TrimSpace(output))
	}
	out, err := os.ReadFile(filepath.Join(dir, "out"))
	if got := slices.Sorted(strings.Lines(string(out))); err == nil && !slices.Equal(got, want) {
		err = fmt.Errorf("the %d lines of the result are not the %d of the input", len(got), lines)
	}
	return elapsed, err
}

// weirCommand returns a weir command that runs in the cluster's directory, and connects to the first node.
func (c *localCluster) weirCommand(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, c.weirPath, args...)
	cmd.Dir = c.dir
	cmd.Env = append(cmd.Environ(), "WEIR_ADDR=unix:"+filepath.Join(c.dir, "n0.sock"))
	return cmd
}

// bootstrap starts the nodes, and waits until all have joined. The benchmark's executable also acts as the worker program
// if workerEnvVar is set, so ./worker is a symlink to it.
func (c *localCluster) bootstrap(ctx context.Context, behaviors []workerBehavior) error {
	self, selfErr := os.Executable()
	secret, secretErr := c.weirCommand(ctx, "cluster", "secret").Output()
	if err := errors.Join(selfErr, secretErr,
		os.Symlink(self, filepath.Join(c.dir, "worker")),
		os.WriteFile(filepath.Join(c.dir, "secret"), secret, 0o600),
		os.WriteFile(filepath.Join(c.dir, "weir.yaml"), []byte(pipelineYAML), 0o600),
	); err != nil {
		return err
	}
	// Find a free port for the first node, whose address the others need in order to join.
	freePort, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	firstAddr := freePort.LocalAddr().String()
	// The first node runs no worker, so the behavior passed for it has no effect.
	errs := []error{freePort.Close(), c.startNode(ctx, healthyWorker, "--role", "out", "--listen", firstAddr)}
	for _, w := range behaviors {
		errs = append(errs, c.startNode(ctx, w, "--role", "work", "--listen", "127.0.0.1:0", "--join", firstAddr))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for startedAt := time.Now(); time.Since(startedAt) < bootstrapTimeout && ctx.Err() == nil; time.Sleep(time.Second / 2) {
		var status struct{ Nodes []struct{} }
		output, _ := c.weirCommand(ctx, "status", "--json").Output() // The command fails until the first node is up.
		if json.Unmarshal(output, &status) == nil && len(status.Nodes) == len(c.nodes) {
			time.Sleep(linkSetupDelay)
			return nil
		}
	}
	c.killNodes() // The nodes' logs must not be read while the nodes are writing them.
	return fmt.Errorf("the nodes formed no cluster; the first said: %s", c.nodes[0].Stderr)
}

// startNode starts a node whose worker program behaves as w describes.
func (c *localCluster) startNode(ctx context.Context, w workerBehavior, flags ...string) error {
	id := fmt.Sprint("n", len(c.nodes))
	cmd := c.weirCommand(ctx, "start", "--id", id, "--data-dir", id, "--socket", filepath.Join(c.dir, id+".sock"),
		"--secret-file", "secret", "--file", "weir.yaml")
	cmd.Stderr = new(bytes.Buffer)
	cmd.Args = append(cmd.Args, flags...)
	text, _ := json.Marshal(w) // Numbers always encode.
	cmd.Env = append(cmd.Env, workerEnvVar+"="+string(text))
	cmd.WaitDelay = time.Second
	if err := cmd.Start(); err != nil {
		return err
	}
	c.nodes = append(c.nodes, cmd)
	return nil
}

// killNodes kills all nodes. Their worker programs exit when their pipes close.
func (c *localCluster) killNodes() {
	for _, cmd := range c.nodes {
		_ = cmd.Process.Kill() // The node may have exited already.
		_ = cmd.Wait()
	}
}
