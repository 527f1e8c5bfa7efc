package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"weir/node"
	"weir/node/api"
	"weir/node/spec"
	"weir/node/tap"
)

const (
	// pollEvery is how often the status is asked for: often enough for a display to look
	// alive and for the kill of an orchestrator to find who leads now.
	pollEvery = 150 * time.Millisecond
	// stopGrace is how long a node may take to end after SIGTERM.
	stopGrace = 5 * time.Second
	// gapWait is how long a finished run waits to learn of the leader after a kill: three times
	// the longest election that we promise (1 s).
	gapWait = 3 * time.Second
	// rateWeight is how much of the shown rate comes from the last poll: about a second's worth.
	rateWeight = 0.2
)

// fleet is the processes of one run and the loop that starts, watches and ends them. Everything
// in it belongs to the goroutine that calls run.
type fleet struct {
	cfg    upConfig
	spec   *spec.File
	exe    string   // the program that nodes run
	env    []string // of the nodes
	secret string   // of their cluster, in hex
	socket string   // of the first node's API
	join   string   // the first node's address
	spare  string   // see makeSpare
	stdin  *os.File
	stdout io.Writer
	con    *console
	grace  time.Duration // from SIGTERM to SIGKILL
	replay *upReplay     // nil: there is none

	applies bool // the nodes have no roles, and run only to take a changed file

	lines   chan logLine
	reports chan report
	answers chan answer
	lasts   chan answer    // one: at the end of the first node, once it drains
	jobs    chan jobEnd    // one: of the job to submit
	asked   chan struct{}  // the first node knows that it is to answer on lasts
	wg      sync.WaitGroup // of the goroutines that send on them

	plan     []plannedNode
	children []*child
	live     int // children not waited for
	began    time.Time

	last    api.Status   // the last one that knew of the pipeline
	recent  []api.Status // those of the last second, the oldest first
	seen    bool         // there was one
	heldMax int64
	total   int64   // bytes that the taps have to read; 0 = not known
	rate    float64 // lines read a second, smoothed
	rateAt  time.Time
	refusal refusal
	earlier uint64 // the version of the pipeline that an earlier run left failed; 0: none
	wentOn  bool   // the user was told that it goes on
	kill    kill
	killDue <-chan time.Time // nil until a record reached a sink
	killNow bool             // it is time, once somebody leads whom we may kill

	emitting []*child // nodes of roles with every that are told to end

	finished bool // said the last status
	draining bool // interrupted once: the taps are told to end
	cut      bool // interrupted twice: the nodes are killed
	untapped bool // all taps have ended
	lastWord bool // what came on lasts was taken in, or will never come
	exact    bool // last counts all that was read and written
	stopping bool // all have
	killAll  <-chan time.Time
	ended    time.Time
	err      error // why it stopped; nil: finished
}

// answer is what the first node said about the cluster.
type answer struct {
	status api.Status
	err    error
}

// run starts the nodes, and returns when the pipeline has finished or failed, or signals ended it. No process and no goroutine outlives
// it. Call it on the main thread: see child.start.
func (f *fleet) run(signals <-chan os.Signal) error {
	f.plan = planNodes(f.spec, f.cfg.Voters)
	f.lines, f.reports, f.answers = make(chan logLine), make(chan report), make(chan answer)
	f.asked, f.lasts, f.jobs = make(chan struct{}), make(chan answer), make(chan jobEnd)
	for i, n := range f.plan {
		f.con.names = max(f.con.names, len(n.ID))
		if f.applies {
			f.plan[i].Role = ""
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer f.wg.Wait()
	defer cancel()
	f.began = time.Now()
	if f.con.terminal && !f.cfg.again {
		f.total = inputSize(f.spec)
	}
	if err := f.start(f.plan[0], ""); err != nil {
		return err
	}
	f.con.show(f.progress(api.Pipeline{Name: f.spec.Pipeline.Name}))
	for f.live > 0 {
		select {
		case l := <-f.lines:
			f.onLine(l.child, l.text)
		case r := <-f.reports:
			if r.hello != nil {
				f.onHello(ctx, r.child, r.hello)
			} else {
				f.onEnd(r.child, r.err)
			}
		case a := <-f.answers:
			f.onAnswer(a)
		case end := <-f.jobs:
			f.onJob(end)
		case <-f.asked:
			f.drain()
		case a := <-f.lasts:
			f.onLast(a)
		case <-f.killDue:
			f.killNow, f.killDue = true, nil
		case <-signals:
			f.onSignal(ctx)
		case <-f.killAll:
			f.con.line("weir: some nodes did not end in time and were killed")
			f.forAll((*child).kill)
		}
	}
	f.con.show("")
	return f.err
}

// inputSize is how many bytes all taps have to read; 0 where one does not know.
func inputSize(f *spec.File) (sum int64) {
	for _, name := range f.Pipeline.Graph.Roles() {
		if t := f.Roles[name].Tap; t != nil {
			size := tap.Size(t)
			if size == 0 {
				return 0
			}
			sum += size
		}
	}
	return sum
}

// start starts the process of a node that joins the one at join, or is the first.
func (f *fleet) start(n plannedNode, join string) error {
	args := []string{"weir", "start", "--id", n.ID, "--file", f.cfg.File, "--listen", "127.0.0.1:0",
		"--memory", f.cfg.Memory.String(), "--voters", strconv.Itoa(f.cfg.Voters),
		"--log-level", f.cfg.LogLevel.String(), "--hello-fd", strconv.Itoa(helloFD), "--secret-fd", strconv.Itoa(secretFD)}
	for _, name := range slices.Sorted(maps.Keys(f.cfg.Set)) {
		args = append(args, "--set", name+"="+f.cfg.Set[name])
	}
	if n.Role != "" {
		args = append(args, "--role", n.Role)
	}
	args = append(args, f.dirArgs(n)...)
	for _, tag := range f.spec.Roles[n.Role].Needs { // one machine has to be all
		args = append(args, "--tag", tag)
	}
	if join != "" {
		args = append(args, "--join", join)
	} else {
		args = append(args, "--socket", f.socket)
		args = append(args, httpArgs(f.cfg.HTTP)...)
	}
	c := &child{plannedNode: n, cmd: &exec.Cmd{Path: f.exe, Args: args, Env: f.env}}
	role := f.spec.Roles[n.Role]
	if role.Tap != nil && role.Tap.Stdin {
		c.cmd.Stdin = f.stdin
	}
	if role.Sink != nil && role.Sink.Stdout {
		c.cmd.Stdout = bare(f.stdout)
	}
	watch, err := c.start(f.secret, f.lines, f.reports)
	if err != nil {
		return err
	}
	f.children = append(f.children, c)
	f.live++
	f.wg.Go(watch)
	return nil
}

// onHello starts the other nodes once the first has an address to join.
func (f *fleet) onHello(ctx context.Context, c *child, h *hello) {
	c.greeted = true
	switch {
	case h.Error != "":
		f.stop(&exitError{h.Exit, errors.New(h.Error)})
	case c == f.children[0] && !f.stopping:
		f.join = h.Addr
		for _, n := range f.plan[1:] {
			if err := f.start(n, f.join); err != nil {
				f.stop(err)
				return
			}
		}
		f.wg.Go(func() { poll(ctx, "unix:"+f.socket, f.answers) })
		if f.cfg.Submit != "" {
			f.wg.Go(func() { f.runJob(ctx) })
		}
	}
}

// onEnd judges the end of a process: a role may lose nodes as long as it has one.
func (f *fleet) onEnd(c *child, err error) {
	c.gone = true
	f.live--
	if f.stopping {
		if c.reason != "" {
			f.con.log(c.ID, c.reason)
		}
		return
	}
	left := 0
	for _, o := range f.children {
		if o.Role == c.Role && !o.gone {
			left++
		}
	}
	if f.draining && (f.isTap(c) || slices.Contains(f.emitting, c)) {
		f.untapped = !slices.ContainsFunc(f.children, func(o *child) bool { return f.isTap(o) && !o.gone })
		f.drained()
		return
	}
	how := "was drained" // by weir drain or a signal: no node ends well by itself
	if err != nil {
		how = "ended: " + err.Error()
	}
	switch {
	case exitCode(err) == exitReaderGone:
		f.stop(&exitError{Code: exitReaderGone})
	case f.keepsSums(c.Role):
		f.restart(c, how)
	case c.Role != "" && left == 0 && c.reason != "":
		f.stop(&exitError{exitCode(err), fmt.Errorf("node %s: %s", c.ID, c.reason)})
	case c.Role != "" && left == 0:
		if err != nil && c.said != "" {
			how += ": " + c.said
		}
		f.stop(&exitError{exitCode(err), fmt.Errorf("role %s has no node left: %s %s", c.Role, c.ID, how)})
	case f.applies:
		f.stop(&exitError{exitCode(err), fmt.Errorf("node %s: %s", c.ID, cmp.Or(c.reason, how))})
	case !c.killed:
		if c.reason != "" {
			how += ": " + c.reason
		}
		f.con.line(fmt.Sprintf("weir: node %s %s; the run goes on without it", c.ID, how))
	}
}

// onLine shows a line of a node's log; the reason of its end is kept for the node's end.
func (f *fleet) onLine(c *child, text string) {
	if reason, ok := strings.CutPrefix(text, reasonPrefix); ok {
		c.reason = reason
		return
	}
	c.said = text
	f.con.log(c.ID, text)
}

func (f *fleet) isTap(c *child) bool { return f.spec.Roles[c.Role].Tap != nil }

// onAnswer takes in what the first node says and acts on it.
func (f *fleet) onAnswer(a answer) {
	if a.err != nil || f.stopping {
		return // not up yet, or the figures of nodes that are about to end
	}
	if f.applies {
		f.onRoleless(a.status)
		return
	}
	p := pipelineOf(a.status, f.spec.Pipeline.Name)
	if p.State == "" {
		if f.seen {
			f.stop(fmt.Errorf("pipeline %s was removed", p.Name))
		}
		return
	}
	now := time.Now()
	if f.seen {
		perSecond := float64(p.LinesIn-pipelineOf(f.last, p.Name).LinesIn) / now.Sub(f.rateAt).Seconds()
		f.rate += rateWeight * (perSecond - f.rate)
	}
	f.last, f.seen, f.rateAt = a.status, true, now
	f.recent = append(f.recent[max(0, len(f.recent)-int(time.Second/pollEvery)):], a.status)
	for _, n := range a.status.Nodes {
		f.heldMax = max(f.heldMax, n.HeldBytes)
	}
	f.con.show(f.progress(p))
	f.killLeader(p)
	refused := f.refusal.check(f.spec, f.plan, f.last, now)
	switch _, known := leaderGap(f.last.Elections, f.kill); {
	case p.State == "failed":
		f.onFailed(p)
	case refused != nil:
		f.stop(refused)
	case f.replays(), p.State != "finished":
	case f.kill.Node != "" && !known && now.Sub(f.kill.At) < gapWait:
	case !f.finished:
		f.finished = true // a sink may have counted before the tap did: look once more
	default:
		f.exact = true
		f.stop(nil)
	}
}

// progress is the progress line for p, and a bar for each role. Records on the terminal would be wiped with the bars, so it then has none.
func (f *fleet) progress(p api.Pipeline) string {
	text := progress{
		Pipeline: p, Status: f.last, Nodes: len(f.plan), PerSecond: f.rate, Took: time.Since(f.began), Total: f.total,
	}.line(f.con.columns() - 1)
	usesTerminal := func(c *child) bool { return c.cmd.Stdout != nil || c.cmd.Stdin != nil && isTerminal(onScreen(f.stdin)) }
	if f.con.terminal && p.RecordsIn > 0 && !slices.ContainsFunc(f.children, usesTerminal) {
		text += roleBars(f.recent[0], f.last, p)
	}
	return text
}

// onLast takes in what the first node said at its end. It is all there is to say if no other tap
// went on.
func (f *fleet) onLast(a answer) {
	f.lastWord = true
	if p := pipelineOf(a.status, f.spec.Pipeline.Name); a.err == nil && p.State != "" && !f.stopping {
		f.last = a.status
		taps := slices.DeleteFunc(slices.Clone(f.plan), func(n plannedNode) bool { return f.spec.Roles[n.Role].Tap == nil })
		f.exact = len(taps) == 1
		if p.State == "failed" {
			f.stop(&node.FailedError{Pipeline: p})
		}
	}
	f.drained()
}

// drain tells the taps to end.
func (f *fleet) drain() {
	for _, c := range f.children {
		if f.isTap(c) && !f.stopping { // a second signal would not let it finish
			c.terminate()
		}
	}
}

// drained ends a run that was interrupted, when there is nothing more to wait for.
func (f *fleet) drained() {
	if f.untapped && f.lastWord && !f.emitWindows() {
		f.stop(errInterrupted)
	}
}

// killLeader kills the leader's process, the chosen time after the first record reached a sink. It waits while the leader is the only
// node of its role, since the run could not go on without it.
func (f *fleet) killLeader(p api.Pipeline) {
	if f.cfg.KillAfter == 0 || f.kill.Node != "" {
		return
	}
	if !f.killNow {
		if f.killDue == nil && p.RecordsOut > 0 {
			f.killDue = time.After(f.cfg.KillAfter)
		}
		return
	}
	i := slices.IndexFunc(f.children, func(c *child) bool { return c.ID == f.last.Leader && !c.gone })
	if i < 0 {
		return
	}
	c := f.children[i]
	fellows := func(o *child) bool { return o != c && o.Role == c.Role && !o.gone }
	if c.Role != "" && !slices.ContainsFunc(f.children, fellows) {
		return
	}
	c.killed = true
	f.kill = kill{Node: c.ID, Term: f.last.Term, At: time.Now()}
	c.kill()
	f.con.line(fmt.Sprintf("weir: killed %s, which leads (process %d)", c.ID, c.cmd.Process.Pid))
}

// onSignal drains at the first Ctrl-C and stops at the second.
func (f *fleet) onSignal(ctx context.Context) {
	switch {
	case f.draining || f.stopping:
		f.cut = true
		f.stop(errInterrupted)
		f.forAll((*child).kill)
	case len(f.children) < len(f.plan): // nothing flows yet
		f.stop(errInterrupted)
	case !slices.ContainsFunc(f.children, f.isTap): // only what is put flows
		f.draining, f.untapped, f.lastWord = true, true, true
		f.drained()
	default:
		f.draining = true
		f.con.line("weir: interrupted: finishing what is in flight; interrupt again to stop at once")
		// The first node is a tap, and the one that knows it all.
		f.wg.Go(func() { askLast(ctx, "unix:"+f.socket, f.asked, f.lasts) })
	}
}

// stop ends all nodes; the first reason stays.
func (f *fleet) stop(err error) {
	if f.stopping {
		return
	}
	f.stopping, f.err, f.ended = true, err, time.Now()
	f.killAll = time.After(f.grace)
	f.forAll((*child).terminate)
}

func (f *fleet) forAll(do func(*child)) {
	for _, c := range f.children {
		do(c)
	}
}

// figures are those of the run so far.
func (f *fleet) figures() figures {
	figs := figuresOf(f.last, f.spec.Pipeline.Name, f.kill)
	figs.State = "finished"
	switch {
	case errors.Is(f.err, errInterrupted):
		figs.State = "interrupted"
	case f.err != nil:
		figs.State, figs.Reason = "failed", f.err.Error()
	}
	figs.HeldBytesMax = f.heldMax
	figs.Seconds = f.ended.Sub(f.began).Round(time.Millisecond).Seconds()
	figs.Nodes = min(len(f.children), len(f.plan))
	figs.AtLeast = !f.exact
	return figs
}

// poll asks the node at addr for its status until ctx is done.
func poll(ctx context.Context, addr string, out chan<- answer) {
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		st, err := api.Get(ctx, addr)
		select {
		case out <- answer{st, err}:
		case <-ctx.Done():
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// askLast asks the node at addr for its last status. It sends on asked when the node may be told to end, and then one answer on out.
func askLast(ctx context.Context, addr string, asked chan<- struct{}, out chan<- answer) {
	var a answer
	wait, err := api.AtEnd(ctx, addr)
	select {
	case asked <- struct{}{}:
	case <-ctx.Done():
		return
	}
	if a.err = err; err == nil {
		a.status, a.err = wait()
	}
	select {
	case out <- a:
	case <-ctx.Done():
	}
}
