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
	"weir/internal/failure/exitcode"
	"weir/internal/plan"
)

// The supervisor of `weir up` runs each node of a local cluster as a child process. These constants govern the pipes
// between the supervisor and such a child.
const (
	// maxLogLineBytes is the length at which a line of a child's log is cut off.
	maxLogLineBytes = 4 << 10
	// maxHelloBytes limits the size of a helloMessage, the line with which a child reports its startup. The line holds an
	// address, or one error with the tail of a program's stderr.
	maxHelloBytes = 64 << 10
	// HelloFD is the descriptor to which a child writes its helloMessage. It is the first of exec.Cmd.ExtraFiles.
	HelloFD = 3
	// secretFD is the descriptor from which a child reads the cluster's secret. The secret is not passed in the
	// environment, because the user's programs that the child runs could read that in /proc.
	secretFD = 4
	// maxSecretBytes is the most that SecretPipe writes.
	maxSecretBytes = 4 << 10
	// outputCloseTimeout is how long to wait for EOF on the log of a dead child, whose descendants may hold it open.
	outputCloseTimeout = time.Second
)

// FatalErrorPrefix starts the last line that a failing node writes to stderr. That line is its error message, and not
// part of its log.
const FatalErrorPrefix = "weir: "

// JSONLogPrefix starts each log line under --log-format json.
const JSONLogPrefix = `{"time":`

// helloMessage is the single line that a child writes to HelloFD at startup. It holds the node's address once its
// socket is open, or else the error that kept it from starting.
type helloMessage struct {
	Addr  string `json:"addr,omitempty"`
	Error string `json:"error,omitempty"`
	Exit  int    `json:"exit,omitempty"` // exit code for Error
}

// SendHello writes a node's helloMessage to w: its address, or startErr if that has an exit code other than OK. It
// fails if the supervisor has exited.
func SendHello(w io.Writer, addr string, startErr exitcode.Error) error {
	h := helloMessage{Addr: addr, Exit: startErr.Code}
	if startErr.Code != exitcode.OK {
		h.Error = startErr.Error()
	}
	return json.NewEncoder(w).Encode(h)
}

// nodeProcess is a child process of `weir up` that runs one node. Its fields are owned by the Supervisor's event loop.
type nodeProcess struct {
	plan.LocalNode
	cmd         *exec.Cmd
	exited      bool // the process has been reaped
	killed      bool // the supervisor killed it on purpose
	lastLogLine string
	fatalError  string // the error that the node printed before it exited; see FatalErrorPrefix
}

// processList holds the processes of a run in the order in which they were started, including those that have exited.
type processList []*nodeProcess

// running returns the processes that have not been reaped and that satisfy match. A nil match selects all of them.
func (list processList) running(match func(*nodeProcess) bool) processList {
	return slices.DeleteFunc(slices.Clone(list), func(c *nodeProcess) bool { return c.exited || match != nil && !match(c) })
}

func (list processList) runningWithRole(role string) processList {
	return list.running(func(c *nodeProcess) bool { return c.Role == role })
}

func (list processList) forEach(fn func(*nodeProcess)) {
	for _, c := range list {
		fn(c)
	}
}

// processEvent notifies the event loop that a process has sent its helloMessage, or has exited.
type processEvent struct {
	proc  *nodeProcess
	hello *helloMessage // nil if the event is an exit
	err   error         // for an exit, the result of waiting for the process
}

// start starts the process, and passes each line of its log to logLine. The caller must run the returned function in a
// goroutine. That function sends the process's helloMessage and its exit to events, and returns when the process has
// exited.
//
// start must be called on the main thread, which lives as long as the supervisor. Linux sends ParentDeathSignal as soon
// as the thread that started the child exits, even if the rest of the parent is still running.
func (c *nodeProcess) start(secret string, barrier DrainBarrier, logLine func(string), events chan<- processEvent) (wait func(), err error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("start node %s: %w", c.ID, err)
	}
	defer w.Close() // The child has its own copy.
	secretFile, err := SecretPipe(secret)
	if err != nil {
		r.Close()
		return nil, fmt.Errorf("start node %s: %w", c.ID, err)
	}
	defer secretFile.Close() // The child has its own copy.
	log := newLogWriter(logLine)
	c.cmd.Stderr = log
	// The barrier keeps every node running until all of them have drained, because they may still need each other. It is a
	// pipe that nobody writes to. Each node closes its write end once it has drained, and then waits for EOF.
	c.cmd.ExtraFiles = []*os.File{w, secretFile, barrier.read, barrier.write}
	c.cmd.WaitDelay = outputCloseTimeout
	c.cmd.SysProcAttr = &syscall.SysProcAttr{
		// A separate process group keeps Ctrl-C from reaching the node. The supervisor then controls the shutdown, in which the
		// taps stop first and the other roles finish their records. But only the terminal's foreground group may read from the
		// terminal, so a node that reads stdin stays in that group.
		Setpgid: c.cmd.Stdin == nil,
	}
	// platform.Start arranges for the node to get the given signal if the supervisor dies. The signal is not SIGKILL, so
	// that the node can first kill its programs and their descendants.
	if err := platform.Start(c.cmd, ParentDeathSignal); err != nil {
		r.Close()
		return nil, fmt.Errorf("start node %s: %w", c.ID, err)
	}
	return func() {
		h, err := readHello(r)
		r.Close()
		if err == nil {
			events <- processEvent{proc: c, hello: h}
		}
		err = platform.Wait(c.cmd)
		log.Close()
		// This send cannot block forever, because the event loop runs until it has seen every child exit.
		events <- processEvent{proc: c, err: err}
	}, nil
}

// readHello reads a child's helloMessage. It fails if the child exits without sending one.
func readHello(r io.Reader) (*helloMessage, error) {
	line, err := bufio.NewReader(io.LimitReader(r, maxHelloBytes)).ReadBytes('\n')
	if err != nil {
		return nil, fmt.Errorf("read a child's hello: %w", err)
	}
	h := new(helloMessage)
	if err := json.Unmarshal(line, h); err != nil {
		return nil, fmt.Errorf("read a child's hello: %w", err)
	}
	return h, nil
}

// terminate asks the process to drain and exit.
func (c *nodeProcess) terminate() {
	if !c.exited {
		_ = c.cmd.Process.Signal(syscall.SIGTERM) // An error means that the process has just exited.
	}
}

// kill sends SIGKILL to the process and all its descendants.
func (c *nodeProcess) kill() {
	if !c.exited {
		KillTree(c.cmd.Process.Pid)
	}
}

// newLogWriter returns a writer that splits a child's log into lines and calls logLine for each.
func newLogWriter(logLine func(string)) *terminal.LineWriter {
	return &terminal.LineWriter{BytesMax: maxLogLineBytes, Each: func(line string) { logLine(strings.TrimRight(line, "\r")) }}
}

// ParentDeathSignal is the signal that a node receives when `weir up` dies. It is not SIGHUP, which is ignored under
// nohup.
const ParentDeathSignal = syscall.SIGUSR1

// SecretPipe returns the read end of a pipe that contains secret, to be inherited by a child process.
func SecretPipe(secret string) (*os.File, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("pass the secret on: %w", err)
	}
	defer w.Close()
	// A pipe buffers maxSecretBytes without a reader (see pipe(7)), so the write cannot block. Anything longer is not a
	// valid secret, and the child rejects it.
	if _, err := io.WriteString(w, secret[:min(len(secret), maxSecretBytes)]); err != nil {
		r.Close()
		return nil, fmt.Errorf("pass the secret on: %w", err)
	}
	return r, nil
}
