package supervisor

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/internal/plan"
)

const (
	// logLineMax is where a line of a child's log is cut, in bytes.
	logLineMax = 4 << 10
	// helloBytesMax is the most a child may say when it is ready, in bytes: an address, or one
	// error with the tail of a program's stderr.
	helloBytesMax = 64 << 10
	// HelloFD is the descriptor on which a child says it: the first of exec.Cmd.ExtraFiles.
	HelloFD = 3
	// secretFD is the descriptor from which a child reads the cluster's secret: its environment can be read
	// in /proc by its programs.
	secretFD = 4
	// secretBytesMax is the most that is written to the pipe of a secret, in bytes.
	secretBytesMax = 4 << 10
	// outputWait is how long a dead child's log may be held open by what it left behind.
	outputWait = time.Second
)

// FatalErrorPrefix begins the last line of a node that cannot go on, which is no log line.
const FatalErrorPrefix = "weir: "

// JSONLogPrefix begins each log line under --log-format json.
const JSONLogPrefix = `{"time":`

// hello is the one line that a child writes on HelloFD: its address once its socket is open, or
// why it has none.
type hello struct {
	Addr  string `json:"addr,omitempty"`
	Error string `json:"error,omitempty"`
	Exit  int    `json:"exit,omitempty"`
}

// SendHello writes the hello of a node: its address, or else why it failed. It fails if the supervisor has gone.
func SendHello(w io.Writer, addr string, failed exitcode.Error) error {
	h := hello{Addr: addr, Exit: failed.Code}
	if failed.Code != exitcode.OK {
		h.Error = failed.Error()
	}
	return json.NewEncoder(w).Encode(h)
}

// child is the process of a node. Its fields belong to the fleet's loop.
type child struct {
	plan.LocalNode
	cmd    *exec.Cmd
	gone   bool   // has been waited for
	killed bool   // by us, on purpose
	said   string // the last line of its log
	reason string // why it ended, in its own words: see FatalErrorPrefix
}

// children are the processes of a run in the order of their start, those that have ended included.
type children []*child

// running returns the children that have not been waited for and that match; nil matches all.
func (all children) running(match func(*child) bool) children {
	return slices.DeleteFunc(slices.Clone(all), func(c *child) bool { return c.gone || match != nil && !match(c) })
}

// serving returns the running children of a role.
func (all children) serving(role string) children {
	return all.running(func(c *child) bool { return c.Role == role })
}

func (all children) each(do func(*child)) {
	for _, c := range all {
		do(c)
	}
}

// report is a step in a child's life: its hello, then its end.
type report struct {
	child *child
	hello *hello // nil: the child has ended, with err
	err   error
}

// start starts the child's process. It returns a function to call in a goroutine: this reports the child's hello and end on out, and
// returns when the process has ended. The child's log goes to lines. The process dies with the thread that calls start, so call
// start on the main thread.
func (c *child) start(secret string, barrier DrainBarrier, lines func(string), out chan<- report) (watch func(), err error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("start node %s: %w", c.ID, err)
	}
	defer w.Close() // the child has its own
	s, err := SecretPipe(secret)
	if err != nil {
		r.Close()
		return nil, fmt.Errorf("start node %s: %w", c.ID, err)
	}
	defer s.Close() // likewise
	log := logWriter(lines)
	c.cmd.Stderr = log
	c.cmd.ExtraFiles = []*os.File{w, s, barrier.read, barrier.write}
	c.cmd.WaitDelay = outputWait
	c.cmd.SysProcAttr = &syscall.SysProcAttr{
		// Ctrl-C is ours to hand on, tap first. A process outside the terminal's group may not
		// read from it, so a node that reads stdin stays in it.
		Setpgid: c.cmd.Stdin == nil,
	}
	// Not SIGKILL: a node ends its programs and what these started first (ParentDeathSignal).
	if err := platform.Start(c.cmd, ParentDeathSignal); err != nil {
		r.Close()
		return nil, fmt.Errorf("start node %s: %w", c.ID, err)
	}
	return func() {
		h, err := readHello(r)
		r.Close()
		if err == nil {
			out <- report{child: c, hello: h}
		}
		err = platform.Wait(c.cmd)
		log.Close()
		// The loop that reads out ends only when it has seen every child's end.
		out <- report{child: c, err: err}
	}, nil
}

// readHello reads a child's hello; a child that ends first has none.
func readHello(r io.Reader) (*hello, error) {
	line, err := bufio.NewReader(io.LimitReader(r, helloBytesMax)).ReadBytes('\n')
	if err != nil {
		return nil, fmt.Errorf("read a child's hello: %w", err)
	}
	h := new(hello)
	if err := json.Unmarshal(line, h); err != nil {
		return nil, fmt.Errorf("read a child's hello: %w", err)
	}
	return h, nil
}

// terminate asks the child to drain and end.
func (c *child) terminate() {
	if !c.gone {
		_ = c.cmd.Process.Signal(syscall.SIGTERM) // it may have ended and not been reported yet: as good
	}
}

// kill kills -9 the child and all that it started.
func (c *child) kill() {
	if !c.gone {
		KillTree(c.cmd.Process.Pid)
	}
}

// logWriter returns a writer that calls each with the lines of a child's log.
func logWriter(each func(string)) *terminal.LineWriter {
	return &terminal.LineWriter{BytesMax: logLineMax, Each: func(line string) { each(strings.TrimRight(line, "\r")) }}
}

// ParentDeathSignal is the signal that a node of up gets when up has died (child.start). It is not SIGHUP, which is
// ignored below nohup.
const ParentDeathSignal = syscall.SIGUSR1

// SecretPipe returns the end of a pipe from which a process can read the secret.
func SecretPipe(secret string) (*os.File, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("pass the secret on: %w", err)
	}
	defer w.Close()
	// A pipe holds as much without a reader (pipe(7)); more is no secret, and is refused as that.
	if _, err := io.WriteString(w, secret[:min(len(secret), secretBytesMax)]); err != nil {
		r.Close()
		return nil, fmt.Errorf("pass the secret on: %w", err)
	}
	return r, nil
}
