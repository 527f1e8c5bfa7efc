// Package supervisor runs the nodes of `weir up`. It starts a `weir start` process for each node, monitors the
// processes, and stops them. It does not evaluate the pipeline's status, which is left to Config.Watch.
//
// The goroutine that calls Run owns all state and runs an event loop. Each process has a goroutine that reports its
// startup and exit. Further goroutines run Config.Watch and Config.Task, and fetch the final status after Ctrl-C. All of
// them have exited when Run returns.
package supervisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"weir/internal/base/tempdir"
	"weir/internal/base/terminal"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/node/api"
)

// How long a node may take to exit after SIGTERM, unless Config.Grace is set.
const (
	// cleanGracePeriod applies to a run that has finished or was interrupted. Its nodes still have state to save, and limit
	// their own waits, so this only ends a process that hangs.
	cleanGracePeriod = 2 * time.Minute
	// failureGracePeriod applies to a run that has failed.
	failureGracePeriod = 5 * time.Second
)

// errUncleanStop is the result of an otherwise successful run whose nodes had to be killed.
var errUncleanStop = errors.New("the killed nodes may not have saved their progress: the next run continues as after a crash")

// Config describes a run.
type Config struct {
	Plan      *plan.Plan
	Nodes     []plan.LocalNode // from plan.Plan.LocalNodes; all other nodes join the first
	NoRoles   bool             // start the nodes without roles, only to commit an edit of the pipeline; the exit of any node then ends the run
	Exe       string           // path of the weir binary
	Env       []string         // environment of the nodes
	Args      []string         // flags of `weir start` for every node
	FirstArgs []string         // additional flags for the first node
	Secret    string           // the cluster's secret, in hex
	Socket    string           // path of the first node's API socket
	DataDir   string           // has a subdirectory for each node; if "", nothing is persisted
	Stdout    io.Writer
	Console   *terminal.Console
	Grace     time.Duration // time from SIGTERM to SIGKILL; 0 means the default
	KillAfter time.Duration // time from the first record at a sink until the leader is killed; 0 means never
	// Drain, when it is closed, ends the run like a first Ctrl-C, but without a message. It may be nil.
	Drain <-chan struct{}

	// Watch polls the pipeline's status, and returns when the run has finished or failed. Task is further work to do
	// meanwhile, such as submitting a job, and may be nil. Each runs in a goroutine once all nodes have been started. The
	// run ends when either returns.
	Watch func(context.Context, *Supervisor) error
	Task  func(context.Context) error
}

// ProcessInfo is the result of Observe. It holds facts about the node processes that the cluster's status does not show.
type ProcessInfo struct {
	Kill LeaderKill // the leader that was killed because of Config.KillAfter; zero if none
	// Missing is set if a running process is not yet listed as alive in the status. The status may still list that node's
	// process from an earlier run.
	Missing bool
}

// Outcome describes how a run ended.
type Outcome struct {
	Err     error      // nil if the run finished
	Ended   time.Time  // when the run began to stop
	Started int        // number of processes started
	Kill    LeaderKill // the leader that was killed because of Config.KillAfter; zero if none
	// Last is the final status, which the first node sent on exit after Ctrl-C, or nil.
	Last *api.Status
	// Exact means that the counters in the last status include everything that was read and written.
	Exact bool
	// Cut means that the run was cut short: nodes were killed before they had drained, as by a second Ctrl-C.
	Cut bool
}

// Supervisor holds the state of the event loop of one run. Once graceTimer is set, the run is stopping: no more
// processes are started, and an error in outcome.Err no longer changes.
type Supervisor struct {
	Config
	children     processList
	joinAddr     string       // the first node's address
	tempDir      string       // holds the partial results of multi-node aggregates if DataDir is ""
	leaderKiller leaderKiller // implements KillAfter
	drain        drainState   // progress of the graceful shutdown after the first Ctrl-C
	barrier      DrainBarrier // a pipe that all nodes share; its EOF tells them that all have drained, so that they can exit
	outcome      Outcome
	graceTimer   <-chan time.Time // fires when the grace period after SIGTERM is over

	events    chan processEvent
	loopFuncs chan func()    // functions that other goroutines want the event loop to run
	wg        sync.WaitGroup // tracks the goroutines that send on these channels
}

// Run starts the nodes, and returns when the run has ended: because Watch or Task returned, a signal arrived, or a role
// lost its last node. No child process outlives the call. Run must be called on the main thread: the children are set
// to die with their parent, and Linux ties that to the thread that started them.
func Run(cfg Config, signals <-chan os.Signal) Outcome {
	barrier, err := newDrainBarrier()
	if err != nil {
		return Outcome{Err: err, Ended: time.Now()}
	}
	defer barrier.read.Close()
	defer barrier.write.Close()
	s := &Supervisor{Config: cfg, barrier: barrier, leaderKiller: leaderKiller{delay: cfg.KillAfter},
		events: make(chan processEvent), loopFuncs: make(chan func())}
	ctx, cancel := context.WithCancel(context.Background())
	defer s.wg.Wait()
	defer cancel()
	s.startNode(s.Nodes[0])
	for len(s.children.running(nil)) > 0 {
		select {
		case ev := <-s.events:
			// hello is the startup message of a node, which has its address or an error.
			if ev.hello != nil {
				s.onHello(ctx, ev.proc, ev.hello)
			} else {
				s.onExit(ev.proc, ev.err)
			}
		case call := <-s.loopFuncs:
			call()
		case <-s.leaderKiller.timer:
			s.leaderKiller.timerFired = true
		case <-signals:
			s.onSignal(ctx)
		case <-s.Drain:
			if s.Drain = nil; !s.drain.started && !s.isStopping() {
				s.startDrain(ctx)
			}
		case <-s.graceTimer:
			s.Console.PrintLine("weir: some nodes did not exit in time and were killed")
			s.killAll(errUncleanStop)
		}
	}
	s.stop(nil)                   // All nodes may have exited without stop being called.
	_ = tempdir.Remove(s.tempDir) // does nothing for ""
	_ = os.Remove(s.Socket)       // Only a killed node leaves its socket behind.
	s.outcome.Started = len(s.children)
	return s.outcome
}

// runInLoop submits fn to the event loop, unless ctx is canceled first. It does not wait for fn to return.
func (s *Supervisor) runInLoop(ctx context.Context, fn func()) {
	select {
	case s.loopFuncs <- fn:
	case <-ctx.Done():
	}
}

// startNode starts the process of a node. If that fails, it stops the run.
func (s *Supervisor) startNode(n plan.LocalNode) {
	if s.NoRoles {
		n.Role = ""
	}
	// The node writes its startup message to the file descriptor HelloFD. --together tells it how many nodes share the drain
	// barrier.
	args := slices.Concat([]string{"weir", "start", "--id", n.ID, "--listen", "127.0.0.1:0",
		"--hello-fd", strconv.Itoa(HelloFD), "--secret-fd", strconv.Itoa(secretFD), "--together", strconv.Itoa(len(s.Nodes))}, s.Args, s.dataDirArgs(n))
	if s.isStopping() {
		return
	}
	if n.Role != "" {
		args = append(args, "--role", n.Role)
	}
	role := s.Plan.File().Roles[n.Role]
	// role.Needs lists the tags, such as "gpu", that a node must have to serve the role. In a local run, this machine counts
	// as having them all.
	for _, tag := range role.Needs {
		args = append(args, "--tag", tag)
	}
	if s.joinAddr != "" {
		args = append(args, "--join", s.joinAddr)
	} else {
		args = append(append(args, "--socket", s.Socket), s.FirstArgs...)
	}
	proc := &nodeProcess{LocalNode: n, cmd: &exec.Cmd{Path: s.Exe, Args: args, Env: s.Env}}
	if kinds.TapTraits(role.Tap).Stdin {
		proc.cmd.Stdin = os.Stdin
	}
	if kinds.SinkTraits(role.Sink).Stdout {
		proc.cmd.Stdout = terminal.Unwrap(s.Stdout)
	}
	log := func(text string) { s.loopFuncs <- func() { s.onLogLine(proc, text) } } // The loop outlives the child's output, so this cannot hang.
	wait, err := proc.start(s.Secret, s.barrier, log, s.events)
	if err != nil {
		s.stop(err)
		return
	}
	s.children = append(s.children, proc)
	s.wg.Go(wait)
	if s.KillAfter > 0 { // The kill is a demonstration, which should show what it happens to.
		s.Console.PrintLine(fmt.Sprintf("weir: started %s, role %s (process %d)", n.ID, cmp.Or(n.Role, "none"), proc.cmd.Process.Pid))
	}
}

// onHello handles the startup message of a node. Once the first node has an address to join, onHello starts the other
// nodes, Watch and Task.
func (s *Supervisor) onHello(ctx context.Context, proc *nodeProcess, hello *helloMessage) {
	if hello.Error != "" {
		s.stop(exitcode.Wrap(hello.Exit, errors.New(hello.Error)))
	}
	if proc != s.children[0] || s.isStopping() {
		return
	}
	s.joinAddr = hello.Addr
	for _, n := range s.Nodes[1:] {
		s.startNode(n)
	}
	s.wg.Go(func() { // stopped by ctx
		err := s.Watch(ctx, s)
		s.runInLoop(ctx, func() {
			s.outcome.Exact = s.outcome.Exact || err == nil && !s.isStopping()
			s.stop(err)
		})
	})
	if s.Task != nil {
		s.wg.Go(func() { // stopped by ctx
			err := s.Task(ctx)
			s.runInLoop(ctx, func() { s.stop(err) })
		})
	}
}

// Observe passes a polled status to the supervisor, and returns what it knows about the processes. If the run is
// stopping, Observe instead blocks until ctx is canceled and returns an error, because the status then comes from nodes
// that are about to exit.
func (s *Supervisor) Observe(ctx context.Context, st api.Status) (ProcessInfo, error) {
	result := make(chan ProcessInfo, 1) // buffered, because Observe may have returned
	s.runInLoop(ctx, func() {
		if !s.isStopping() {
			result <- s.onStatus(st)
		}
	})
	select {
	case info := <-result:
		return info, nil
	case <-ctx.Done():
		return ProcessInfo{}, ctx.Err()
	}
}

// onStatus kills the Raft leader if Config.KillAfter says that it is time, and checks for processes that are missing
// from st.
func (s *Supervisor) onStatus(st api.Status) ProcessInfo {
	if c := s.leaderKiller.selectProcess(s.children, st.Leader, hasReachedSink(s.Plan, st)); c != nil {
		c.killed, s.leaderKiller, s.outcome.Kill = true, leaderKiller{}, LeaderKill{Node: c.ID, Term: st.Term, At: time.Now()}
		c.kill()
		s.Console.PrintLine(fmt.Sprintf("weir: killed %s, the leader (process %d)", c.ID, c.cmd.Process.Pid))
	}
	missing := s.children.running(func(c *nodeProcess) bool {
		return !slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.ID == c.ID && n.PID == c.cmd.Process.Pid && n.State == "alive" })
	})
	return ProcessInfo{Kill: s.outcome.Kill, Missing: len(missing) > 0}
}

// onExit handles the exit of a process. The run continues as long as each role has at least one node.
func (s *Supervisor) onExit(proc *nodeProcess, err error) {
	proc.exited = true
	// A node exits successfully only if it was drained, by `weir drain` or by a signal.
	summary, code := "was drained", exitcode.FromProcessError(err)
	if err != nil {
		summary = "ended: " + err.Error()
	}
	detail := summary
	if proc.fatalError != "" {
		detail += ": " + proc.fatalError
	}
	switch lastOfRole := proc.Role != "" && len(s.children.runningWithRole(proc.Role)) == 0; {
	case s.isStopping():
		if proc.fatalError != "" {
			s.printLogLine(proc, proc.fatalError)
		}
	// The exit is an expected step of the drain: first the taps exit, then the nodes that flush their open windows.
	case s.drain.started && (s.isTap(proc) || slices.Contains(s.drain.flushing, proc)):
		s.advanceDrain()
	case code == exitcode.BrokenPipe:
		s.stop(exitcode.Wrap(code, nil))
	// Each node of such an aggregate holds partial results that no other node has, so the run cannot go on without it.
	case s.isMultiNodeAggregate(proc.Role):
		s.restartNode(proc, summary, detail)
	case s.NoRoles, lastOfRole && proc.fatalError != "":
		s.stop(exitcode.Errorf(code, "node %s: %s", proc.ID, cmp.Or(proc.fatalError, summary)))
	case lastOfRole:
		if err != nil && proc.lastLogLine != "" {
			summary += ": " + proc.lastLogLine
		}
		s.stop(exitcode.Errorf(code, "role %s has no node left: %s %s", proc.Role, proc.ID, summary))
	case !proc.killed: // onStatus has already reported a node that it killed on purpose.
		s.Console.PrintLine(fmt.Sprintf("weir: node %s %s; the run continues without it", proc.ID, detail))
	}
}

// onLogLine prints a line of a node's stderr. A fatal error message is instead saved for onExit.
func (s *Supervisor) onLogLine(proc *nodeProcess, text string) {
	if reason, ok := strings.CutPrefix(text, FatalErrorPrefix); ok {
		proc.fatalError = reason
		return
	}
	proc.lastLogLine = text
	s.printLogLine(proc, text)
}

// printLogLine prints a log line, prefixed with the ID of its node. A JSON line already has the ID as a field, and is
// printed unchanged.
func (s *Supervisor) printLogLine(proc *nodeProcess, text string) {
	if strings.HasPrefix(text, JSONLogPrefix) {
		s.Console.PrintLine(text)
		return
	}
	widest := slices.MaxFunc(s.Nodes, func(a, b plan.LocalNode) int { return len(a.ID) - len(b.ID) })
	s.Console.PrintLine(fmt.Sprintf("%-*s | %s", len(widest.ID), proc.ID, text))
}

func (s *Supervisor) isTap(proc *nodeProcess) bool { return s.Plan.Kind(proc.Role) == plan.KindTap }

func (s *Supervisor) isStopping() bool { return s.graceTimer != nil }

// stop terminates all nodes, with err as the result of the run. Only the first call has an effect.
func (s *Supervisor) stop(err error) {
	if !s.isStopping() {
		grace := failureGracePeriod
		if err == nil || errors.Is(err, exitcode.ErrInterrupted) {
			grace = cleanGracePeriod
		}
		s.outcome.Err, s.outcome.Ended, s.graceTimer = err, time.Now(), time.After(cmp.Or(s.Grace, grace))
		// Closing the barrier's pipe tells the nodes that they may exit without waiting for each other. Nodes without roles
		// are not told so: they run only to commit a pipeline change, which may not have reached all of them yet.
		if !s.NoRoles {
			s.barrier.write.Close()
		}
		s.children.forEach((*nodeProcess).terminate)
	}
}

// killAll cuts the run short. err becomes its result, unless the run already has an error.
func (s *Supervisor) killAll(err error) {
	s.stop(err)
	s.outcome.Cut, s.outcome.Err = true, cmp.Or(s.outcome.Err, err)
	s.children.forEach((*nodeProcess).kill)
}
