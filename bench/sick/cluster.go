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

const pipeline = `pipeline: bench
graph: in -> work -> out
roles:
  in:   {tap: put}
  work: {exec: [./worker], mode: line, procs: 1}
  out:  {sink: {file: out}}
`

const (
	// formMax is ample time for a cluster to form.
	formMax = 30 * time.Second
	// settleTime lets the last node open its links.
	settleTime = 2 * time.Second
)

// cluster is the nodes of one trial. The first takes the input and has the sink.
type cluster struct {
	weir, dir string
	nodes     []*exec.Cmd
}

// measure returns how long weir put takes for a batch on a new cluster. It gives up when one healthy worker would have been faster.
func measure(ctx context.Context, weir string, workers []worker, lines int) (time.Duration, error) {
	dir, err := os.MkdirTemp("", "weir-sick-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	c := &cluster{weir: weir, dir: dir}
	defer c.kill()
	if err := c.form(ctx, workers); err != nil {
		return 0, err
	}
	want := make([]string, lines)
	for i := range want {
		want[i] = fmt.Sprintf("%07d\n", i)
	}
	limited, cancel := context.WithTimeout(ctx, settleTime+time.Duration(lines)*lineTime)
	defer cancel()
	put := c.command(limited, "put", "bench")
	put.Stdin = strings.NewReader(strings.Join(want, ""))
	began := time.Now()
	said, err := put.CombinedOutput()
	took := time.Since(began)
	if err != nil {
		return 0, fmt.Errorf("weir put, after %.0f s: %w: %s", took.Seconds(), err, bytes.TrimSpace(said))
	}
	out, err := os.ReadFile(filepath.Join(dir, "out"))
	if got := slices.Sorted(strings.Lines(string(out))); err == nil && !slices.Equal(got, want) {
		err = fmt.Errorf("the %d lines of the result are not the %d of the input", len(got), lines)
	}
	return took, err
}

func (c *cluster) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, c.weir, args...)
	cmd.Dir = c.dir
	cmd.Env = append(cmd.Environ(), "WEIR_ADDR=unix:"+filepath.Join(c.dir, "n0.sock"))
	return cmd
}

// form starts the nodes, and waits until all have joined.
func (c *cluster) form(ctx context.Context, workers []worker) error {
	self, selfErr := os.Executable()
	secret, secretErr := c.command(ctx, "cluster", "secret").Output()
	if err := errors.Join(selfErr, secretErr,
		os.Symlink(self, filepath.Join(c.dir, "worker")),
		os.WriteFile(filepath.Join(c.dir, "secret"), secret, 0o600),
		os.WriteFile(filepath.Join(c.dir, "weir.yaml"), []byte(pipeline), 0o600),
	); err != nil {
		return err
	}
	free, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	seed := free.LocalAddr().String()
	errs := []error{free.Close(), c.start(ctx, healthy, "--role", "out", "--listen", seed)}
	for _, w := range workers {
		errs = append(errs, c.start(ctx, w, "--role", "work", "--listen", "127.0.0.1:0", "--join", seed))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for began := time.Now(); time.Since(began) < formMax && ctx.Err() == nil; time.Sleep(time.Second / 2) {
		var status struct{ Nodes []struct{} }
		said, _ := c.command(ctx, "status", "--json").Output() // It fails until the first node answers.
		if json.Unmarshal(said, &status) == nil && len(status.Nodes) == len(c.nodes) {
			time.Sleep(settleTime)
			return nil
		}
	}
	c.kill() // Only then may their logs be read.
	return fmt.Errorf("the nodes formed no cluster; the first said: %s", c.nodes[0].Stderr)
}

func (c *cluster) start(ctx context.Context, w worker, flags ...string) error {
	id := fmt.Sprint("n", len(c.nodes))
	cmd := c.command(ctx, "start", "--id", id, "--data-dir", id, "--socket", filepath.Join(c.dir, id+".sock"),
		"--secret-file", "secret", "--file", "weir.yaml")
	cmd.Stderr = new(bytes.Buffer)
	cmd.Args = append(cmd.Args, flags...)
	text, _ := json.Marshal(w) // Numbers always encode.
	cmd.Env = append(cmd.Env, workerVariable+"="+string(text))
	cmd.WaitDelay = time.Second
	if err := cmd.Start(); err != nil {
		return err
	}
	c.nodes = append(c.nodes, cmd)
	return nil
}

// kill ends the nodes. Their workers end when their pipes close.
func (c *cluster) kill() {
	for _, cmd := range c.nodes {
		_ = cmd.Process.Kill() // It may have ended already.
		_ = cmd.Wait()
	}
}
