// Package supervisor runs the nodes of `weir up`: it starts a `weir start` for each, watches the processes, and ends them. It does
// not judge the pipeline: the caller does that in Config.Watch.
//
// The goroutine that calls Run owns all state. One goroutine for each process reports its hello and end, one runs Config.Watch, one
// runs Config.Task, and one fetches the last status after Ctrl-C. All have ended when Run returns.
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

	"weir/internal/base/terminal"
	"weir/internal/connector/kinds"
	"weir/internal/exitcode"
	"weir/internal/plan"
	"weir/internal/runmonitor"
	"weir/node/api"
)

// stopGrace is how long a node may take to end after SIGTERM, unless Config.Grace says otherwise.
const stopGrace = 5 * time.Second

// Config describes a run.
type Config struct {
	Plan      *plan.Plan
	Nodes     []plan.LocalNode // from Plan.Nodes; the others join the first
	NoRoles   bool             // the nodes run without their roles, and the end of any one ends the run
	Exe       string           // the program that the nodes run
	Env       []string         // of the nodes
	Args      []string         // flags of `weir start` for every node
	FirstArgs []string         // more flags for the first node
	Secret    string           // of the cluster, in hex
	Socket    string           // of the first node's API
	DataDir   string           // holds a directory for each node; "": nothing is kept
	Stdout    io.Writer
	Console   *terminal.Console
	Grace     time.Duration // from SIGTERM to SIGKILL; 0: five seconds
	KillAfter time.Duration // from the first record at a sink to the kill of the orchestrator; 0: no kill

	// Watch and Task each run in a goroutine once all nodes are started, and the end of either ends the run. Task may be nil.
	Watch func(context.Context, *Supervisor) error
	Task  func(context.Context) error
}

// ProcessInfo is what the supervisor adds to a status.
type ProcessInfo struct {
	Kill    LeaderKill
	Missing bool // a running process is not yet alive in the status, which may still show a node of an earlier run
}

// Outcome is how a run has ended.
type Outcome struct {
	Err     error // nil: it has finished
	Ended   time.Time
	Started int // processes
	Kill    LeaderKill
	Last    *api.Status // what the first node said at its end, after Ctrl-C; nil: nothing
	Exact   bool        // the last status counts all that was read and written
	Cut     bool        // a second Ctrl-C killed the nodes
}

// Supervisor is the loop of one run. Once killAll is set, the run is stopping: no process is started, and out.Err no longer changes.
type Supervisor struct {
	Config
	children children
	join     string // the first node's address
	spare    string // see dirArgs
	killer   killer
	drain    drain
	barrier  DrainBarrier
	out      Outcome
	killAll  <-chan time.Time

	reports chan report
	calls   chan func()    // what other goroutines have the loop do
	wg      sync.WaitGroup // of the goroutines that send on these
}

// Run starts the nodes, and returns when Watch, Task, a signal or the loss of a role has ended the run. No process outlives it. Call
// it on the main thread: see child.start.
func Run(cfg Config, signals <-chan os.Signal) Outcome {
	barrier, err := newBarrier()
	if err != nil {
		return Outcome{Err: err, Ended: time.Now()}
	}
	defer barrier.read.Close()
	defer barrier.write.Close()
	f := &Supervisor{Config: cfg, barrier: barrier, killer: killer{after: cfg.KillAfter}, reports: make(chan report), calls: make(chan func())}
	ctx, cancel := context.WithCancel(context.Background())
	defer f.wg.Wait()
	defer cancel()
	f.start(f.Nodes[0])
	for len(f.children.running(nil)) > 0 {
		select {
		case r := <-f.reports:
			if r.hello != nil {
				f.onHello(ctx, r.child, r.hello)
			} else {
				f.onEnd(r.child, r.err)
			}
		case call := <-f.calls:
			call()
		case <-f.killer.due:
			f.killer.ripe = true
		case <-signals:
			f.onSignal(ctx)
		case <-f.killAll:
			f.Console.PrintLine("weir: some nodes did not end in time and were killed")
			f.children.each((*child).kill)
		}
	}
	f.stop(nil)               // all nodes may have ended without a reason to stop
	_ = os.RemoveAll(f.spare) // "" is nothing
	_ = os.Remove(f.Socket)   // only a killed node leaves it behind
	f.out.Started = len(f.children)
	return f.out
}

// inLoop has the loop call do, unless the run ends first.
func (f *Supervisor) inLoop(ctx context.Context, do func()) {
	select {
	case f.calls <- do:
	case <-ctx.Done():
	}
}

// start starts the process of a node. If it cannot, the run stops.
func (f *Supervisor) start(n plan.LocalNode) {
	if f.NoRoles {
		n.Role = ""
	}
	args := slices.Concat([]string{"weir", "start", "--id", n.ID, "--listen", "127.0.0.1:0",
		"--hello-fd", strconv.Itoa(HelloFD), "--secret-fd", strconv.Itoa(secretFD), "--together", strconv.Itoa(len(f.Nodes))}, f.Args, f.dirArgs(n))
	if f.stopping() {
		return
	}
	if n.Role != "" {
		args = append(args, "--role", n.Role)
	}
	role := f.Plan.File().Roles[n.Role]
	for _, tag := range role.Needs { // this machine stands for all
		args = append(args, "--tag", tag)
	}
	if f.join != "" {
		args = append(args, "--join", f.join)
	} else {
		args = append(append(args, "--socket", f.Socket), f.FirstArgs...)
	}
	c := &child{LocalNode: n, cmd: &exec.Cmd{Path: f.Exe, Args: args, Env: f.Env}}
	if kinds.TapTraits(role.Tap).Stdin {
		c.cmd.Stdin = os.Stdin
	}
	if kinds.SinkTraits(role.Sink).Stdout {
		c.cmd.Stdout = terminal.Unwrap(f.Stdout)
	}
	log := func(text string) { f.calls <- func() { f.onLine(c, text) } } // The loop ends only after the child's output has.
	watch, err := c.start(f.Secret, f.barrier, log, f.reports)
	if err != nil {
		f.stop(err)
		return
	}
	f.children = append(f.children, c)
	f.wg.Go(watch)
}

// onHello starts the other nodes once the first has an address to join.
func (f *Supervisor) onHello(ctx context.Context, c *child, h *hello) {
	if h.Error != "" {
		f.stop(exitcode.Wrap(h.Exit, errors.New(h.Error)))
	}
	if c != f.children[0] || f.stopping() {
		return
	}
	f.join = h.Addr
	for _, n := range f.Nodes[1:] {
		f.start(n)
	}
	f.wg.Go(func() { // ended by ctx
		err := f.Watch(ctx, f)
		f.inLoop(ctx, func() {
			f.out.Exact = f.out.Exact || err == nil && !f.stopping()
			f.stop(err)
		})
	})
	if f.Task != nil {
		f.wg.Go(func() { // ended by ctx
			err := f.Task(ctx)
			f.inLoop(ctx, func() { f.stop(err) })
		})
	}
}

// Observe shows the fleet a status. Once the run is stopping, it waits for the end of ctx and fails: such figures are of nodes that are
// about to end.
func (f *Supervisor) Observe(ctx context.Context, st api.Status) (ProcessInfo, error) {
	seen := make(chan ProcessInfo, 1) // length 1: ctx may have ended
	f.inLoop(ctx, func() {
		if !f.stopping() {
			seen <- f.onStatus(st)
		}
	})
	select {
	case s := <-seen:
		return s, nil
	case <-ctx.Done():
		return ProcessInfo{}, ctx.Err()
	}
}

// onStatus kills the orchestrator if that is due.
func (f *Supervisor) onStatus(st api.Status) ProcessInfo {
	p := runmonitor.PipelineOf(st, f.Plan.File().Pipeline.Name)
	if c := f.killer.victim(f.children, st.Leader, p.RecordsOut > 0); c != nil {
		c.killed, f.killer, f.out.Kill = true, killer{}, LeaderKill{Node: c.ID, Term: st.Term, At: time.Now()}
		c.kill()
		f.Console.PrintLine(fmt.Sprintf("weir: killed %s, which leads (process %d)", c.ID, c.cmd.Process.Pid))
	}
	missing := f.children.running(func(c *child) bool {
		return !slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.ID == c.ID && n.PID == c.cmd.Process.Pid && n.State == "alive" })
	})
	return ProcessInfo{Kill: f.out.Kill, Missing: len(missing) > 0}
}

// onEnd judges the end of a process: a role may lose nodes as long as it has one.
func (f *Supervisor) onEnd(c *child, err error) {
	c.gone = true
	how, code := "was drained", exitcode.FromProcessError(err) // by weir drain or a signal: no node ends well by itself
	if err != nil {
		how = "ended: " + err.Error()
	}
	why := how
	if c.reason != "" {
		why += ": " + c.reason
	}
	switch last := c.Role != "" && len(f.children.serving(c.Role)) == 0; {
	case f.stopping():
		if c.reason != "" {
			f.log(c, c.reason)
		}
	case f.drain.begun && (f.isTap(c) || slices.Contains(f.drain.emitting, c)):
		f.drainOn()
	case code == exitcode.BrokenPipe:
		f.stop(exitcode.Wrap(code, nil))
	case f.keepsSums(c.Role):
		f.restart(c, how, why)
	case f.NoRoles, last && c.reason != "":
		f.stop(exitcode.Errorf(code, "node %s: %s", c.ID, cmp.Or(c.reason, how)))
	case last:
		if err != nil && c.said != "" {
			how += ": " + c.said
		}
		f.stop(exitcode.Errorf(code, "role %s has no node left: %s %s", c.Role, c.ID, how))
	case !c.killed:
		f.Console.PrintLine(fmt.Sprintf("weir: node %s %s; the run goes on without it", c.ID, why))
	}
}

// onLine shows a line of a node's log; the reason of its end is kept for the node's end.
func (f *Supervisor) onLine(c *child, text string) {
	if reason, ok := strings.CutPrefix(text, FatalErrorPrefix); ok {
		c.reason = reason
		return
	}
	c.said = text
	f.log(c, text)
}

// log shows a line behind the name of its node. A JSON object has that name as a field, and stays as it is.
func (f *Supervisor) log(c *child, text string) {
	if strings.HasPrefix(text, JSONLogPrefix) {
		f.Console.PrintLine(text)
		return
	}
	widest := slices.MaxFunc(f.Nodes, func(a, b plan.LocalNode) int { return len(a.ID) - len(b.ID) })
	f.Console.PrintLine(fmt.Sprintf("%-*s | %s", len(widest.ID), c.ID, text))
}

func (f *Supervisor) isTap(c *child) bool { return f.Plan.Kind(c.Role) == plan.KindTap }

func (f *Supervisor) stopping() bool { return f.killAll != nil }

// stop ends all nodes. The first reason stays.
func (f *Supervisor) stop(err error) {
	if !f.stopping() {
		f.out.Err, f.out.Ended, f.killAll = err, time.Now(), time.After(cmp.Or(f.Grace, stopGrace))
		if !f.NoRoles { // Such nodes run to store a change, which may still be on its way to them.
			f.barrier.write.Close()
		}
		f.children.each((*child).terminate)
	}
}
