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

	"weir/internal/cli/benchharness"
)

// childConfig is the first message to a child process. The embedded ChildConfig is understood by the subcommand
// `weir bench-node`, which runs one weir node for a benchmark. The other fields are for children that run this benchmark
// program itself.
type childConfig struct {
	benchharness.ChildConfig
	Tool tool   // the transport that is being measured
	Dir  string // the scratch directory
	// Light selects the latency test, which runs under a light load. Each record then starts with its send time.
	Light bool
	// Relay is set if the child emulates a network, by forwarding packets with delay and loss. It then sends and receives no
	// records.
	Relay *packetRelay
}

// childProcess is a process that the benchmark has started: a sender, a receiver, a packet relay, or a message broker
// such as NATS with which weir is compared. All but brokers are controlled by JSON requests on their stdin.
type childProcess struct {
	benchharness.Child
	cmd    *exec.Cmd
	stderr bytes.Buffer
}

// startProcess starts a program in a network namespace, or in the current one if namespace is empty. The program is
// killed when ctx is done.
func startProcess(ctx context.Context, namespace string, args ...string) (*childProcess, error) {
	if namespace != "" {
		args = append([]string{"ip", "netns", "exec", namespace}, args...)
	}
	p := &childProcess{cmd: exec.CommandContext(ctx, args[0], args[1:]...)}
	p.cmd.Stderr, p.cmd.SysProcAttr = &p.stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	// Connect to the child's stdin and stdout, which carry the requests and responses.
	if err := p.Attach(p.cmd); err != nil {
		return nil, err
	}
	return p, p.cmd.Start()
}

// roundTrip sends a configuration or a request to the child, and waits for the response. If the child has exited, the
// error includes its stderr.
func (p *childProcess) roundTrip(request any) (resp benchharness.Response, err error) {
	resp, err = p.Call(request)
	if errors.Is(err, benchharness.ErrChildExited) {
		p.stop()
		err = fmt.Errorf("%w, or was not done in time: %s", err, bytes.TrimSpace(p.stderr.Bytes()))
	}
	return resp, err
}

// stop kills the process and waits for it.
func (p *childProcess) stop() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

// cpuTime returns the user and system time that the process has used.
func (p *childProcess) cpuTime() (sum time.Duration, err error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid))
	if err != nil {
		return 0, err
	}
	// Fields 14 and 15 are utime and stime, in hundredths of a second. Field 3 is the first one after the parenthesized
	// command name (see proc_pid_stat(5)).
	for _, field := range bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])[11:13] {
		ticks, err := strconv.Atoi(string(field))
		if err != nil {
			return 0, err
		}
		sum += time.Duration(ticks) * 10 * time.Millisecond
	}
	return sum, nil
}
