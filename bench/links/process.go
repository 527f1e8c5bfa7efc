//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"weir/internal/benchharness"
)

// seat adds the fields that only this program reads.
type seat struct {
	benchharness.ChildConfig
	Tool  tool
	Dir   string
	Light bool // records start with the time at which they were sent
	Relay *relay
}

// process is a child of this program.
type process struct {
	benchharness.Child
	cmd    *exec.Cmd
	stderr bytes.Buffer
}

// start starts a program in a network namespace, or in this one if namespace is "". The program is killed when ctx is done.
func start(ctx context.Context, namespace string, args ...string) (*process, error) {
	if namespace != "" {
		args = append([]string{"ip", "netns", "exec", namespace}, args...)
	}
	p := &process{cmd: exec.CommandContext(ctx, args[0], args[1:]...)}
	p.cmd.Stderr, p.cmd.SysProcAttr = &p.stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := p.Attach(p.cmd); err != nil {
		return nil, err
	}
	return p, p.cmd.Start()
}

// ask sends a seat or an order, and waits for the answer.
func (p *process) ask(question any) (a benchharness.Response, err error) {
	a, err = p.Call(question)
	if errors.Is(err, benchharness.ErrChildExited) {
		p.stop()
		err = fmt.Errorf("%w, or was not done in time: %s", err, bytes.TrimSpace(p.stderr.Bytes()))
	}
	return a, err
}

// stop kills the process and waits for it.
func (p *process) stop() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

// cpu returns the user and system time that the process has used.
func (p *process) cpu() (sum time.Duration, err error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid))
	if err != nil {
		return 0, err
	}
	// Fields 14 and 15 are in hundredths of a second, and field 3 follows the name (proc_pid_stat(5)).
	for _, field := range bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])[11:13] {
		ticks, err := strconv.Atoi(string(field))
		if err != nil {
			return 0, err
		}
		sum += time.Duration(ticks) * 10 * time.Millisecond
	}
	return sum, nil
}
