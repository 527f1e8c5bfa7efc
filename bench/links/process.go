//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"
)

// childVerb is the argument that makes weir, or this program, read a seat and then orders from stdin.
const childVerb = "bench-node"

// seat tells a process what it is. With order and answer, it follows the types of weir's internal/cli/benchmark.
type seat struct {
	Index, Hops int // Index 0 sends, and 1 receives
	Size, Bulk  int
	Data        string
	Compress    string
	Secret      []byte
	Host, Join  string // where to listen, and the address of the process that was started first
	Corpus      bool

	// Only this program reads the rest.
	Tool  tool
	Dir   string
	Light bool // records start with the time at which they were sent
	Relay *relay
}

// The orders. A process answers each.
const (
	doRecords = "records" // send for a time, and wait for the acks
	doLags    = "lags"    // tell the latencies since the last such order
	doProfile = "profile" // of weir: start a CPU profile, or end it if File is ""
	doArrived = "arrived" // of the other tools: wait for Records, and tell how many came and when the last did
)

type order struct {
	Do               string
	For, Every, Wait time.Duration
	File             string
	Records          uint64
}

// answer is what an order gave. The first answer of a process says where it listens.
type answer struct {
	Error, Addr    string
	Records, Bulk  uint64
	Took, BulkTook time.Duration
	P50, P99       time.Duration
}

// process is a child of this program.
type process struct {
	cmd    *exec.Cmd
	in     *json.Encoder
	out    *json.Decoder
	stderr bytes.Buffer
}

// start starts a program in a network namespace, or in this one if namespace is "". The program is killed when ctx is done.
func start(ctx context.Context, namespace string, args ...string) (*process, error) {
	if namespace != "" {
		args = append([]string{"ip", "netns", "exec", namespace}, args...)
	}
	p := &process{cmd: exec.CommandContext(ctx, args[0], args[1:]...)}
	p.cmd.Stderr, p.cmd.SysProcAttr = &p.stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	stdin, err := p.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.in, p.out = json.NewEncoder(stdin), json.NewDecoder(stdout)
	return p, p.cmd.Start()
}

// ask sends a seat or an order, and waits for the answer.
func (p *process) ask(question any) (a answer, err error) {
	_ = p.in.Encode(question) // If the process has ended, its answer does not come.
	if err := p.out.Decode(&a); err != nil {
		p.stop()
		return a, fmt.Errorf("a process ended early, or was not done in time: %s", bytes.TrimSpace(p.stderr.Bytes()))
	}
	if a.Error != "" {
		return a, fmt.Errorf("%s", a.Error)
	}
	return a, nil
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
