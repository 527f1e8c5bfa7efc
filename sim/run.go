package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/simmodel"
	"weir/node"
	"weir/node/api"
	"weir/sim/check"
	"weir/sim/fault"
	"weir/sim/load"
)

const (
	// lanDelay and lanJitter are those of machines on one switch.
	lanDelay  = 300 * time.Microsecond
	lanJitter = 100 * time.Microsecond
	// overtime is how long a run goes on after the time within which all records must be acked. The checks need it.
	overtime = time.Second
	// settleEvery is how often a run looks whether all records are acked.
	settleEvery = 50 * time.Millisecond
	// lingerMax is longer than any library keeps timers after its Close: quic-go keeps closed connections for a few round
	// trips, memberlist a push/pull for 10 s.
	lingerMax = 60 * time.Second
	// standstill is how long virtual time may stand still, in real time. After that a goroutine waits for something outside
	// the simulation, or for a lock, and the run is given up.
	standstill = 60 * time.Second
	// pulseEvery is how far virtual time must move in that time. While hundreds of nodes join, a second can take minutes.
	pulseEvery = 10 * time.Millisecond
)

// Config says what to run. Scenario is needed.
type Config struct {
	Scenario Scenario
	Seed     uint64
	Realtime bool         // without virtual time
	Log      *slog.Logger // of the nodes; nil = discard

	// Progress, if set, is called a few times a second of real time with the simulated time so far, and never after Run returns.
	// A scenario with real roles first runs without faults, and undisturbed is true during that run.
	Progress func(simulated time.Duration, undisturbed bool)

	plant func(*member, *node.Config) // of a test: plants a bug in a node before it starts, which the checks must find
}

// Result is what a run showed.
type Result struct {
	check.Tally
	Seed          uint64
	Violations    []check.Violation
	Properties    []check.Property
	Outcome       *simmodel.Outcome // nil = the work was synthetic
	Runs          []api.Run         // of the schedule, the oldest first
	LeaderChanges int
	Nodes         int
	Packets       uint64 // sent, of any node
	Virtual, Real time.Duration
	Timeline      Timeline
	History       *check.History
	Err           error // a panic, a deadlock, or a node that ended by itself
}

// Held reports whether the run kept all promises.
func (r *Result) Held() bool { return r.Err == nil && len(r.Violations) == 0 }

// Run runs a scenario once.
func Run(cfg Config) *Result {
	if cfg.Scenario.Real != nil {
		return runReal(cfg)
	}
	return runWith(cfg, nil)
}

func runWith(cfg Config, real *realRun) *Result {
	r := &run{cfg: cfg, real: real, result: &Result{Seed: cfg.Seed}}
	defer r.reportProgress()()
	start := time.Now()
	if cfg.Realtime {
		r.result.Err = guarded(r.run)
	} else {
		r.virtual()
	}
	r.result.Real = time.Since(start)
	r.result.History = r.history.Load()
	return r.result
}

// run is one run of a scenario.
type run struct {
	cfg    Config
	real   *realRun // nil = the work is synthetic
	result *Result
	alive  atomic.Int64 // virtual time, for the goroutine that watches the run

	history atomic.Pointer[check.History] // also of a run that panics or stands still
}

// virtual runs in virtual time and watches, in real time, that it does not stand still.
func (r *run) virtual() {
	ended := make(chan error, 1)
	go func() { ended <- virtually(r.run) }() // joined below, unless virtual time stands still
	watch := time.NewTicker(standstill)
	defer watch.Stop()
	for last := int64(-1); ; {
		select {
		case r.result.Err = <-ended:
			return
		case <-watch.C:
			at := r.alive.Load()
			if at == last {
				stuck := &Result{Seed: r.cfg.Seed} // the run still writes to r.result
				stuck.Err = fmt.Errorf("virtual time stands still at %v:\n%s", time.Duration(at), bubbled(stacks()))
				r.result = stuck
				return
			}
			last = at
		}
	}
}

// run does the whole run. It is called in virtual time, unless the run is in real time.
func (r *run) run() error {
	s := &r.cfg.Scenario
	if r.real != nil && r.real.cfg.Reference == nil {
		time.Sleep(otherDay)
	}
	net := fault.NewNetwork(r.cfg.Seed)
	net.Impose(fault.Delay{Base: lanDelay, Jitter: lanJitter}, fault.Scope{})
	history := check.NewHistory()
	r.history.Store(history)
	work := load.New(load.Config{
		Graph: s.Graph, Roles: s.Roles, Rate: s.Rate, Size: s.Size, Keys: s.Keys, Lossy: s.Lossy, Memory: s.Memory,
		Reruns: s.reruns(), Schedule: s.Schedule, Seed: r.cfg.Seed, History: history,
	})
	runs, err := newRunWatch(s.Schedule, work.Undelivered)
	if err != nil {
		return err
	}
	c := newCluster(s, r.cfg, net, work, history)
	acked := work.Acked
	if r.real != nil {
		r.real.cfg.History = history
		r.real.world = s.Real.NewRun(r.real.cfg)
		c.world = r.real.world
		c.pipeline = c.world.Pipeline()
		acked = c.world.Acked
	}
	if s.Disks {
		dir, err := os.MkdirTemp("", "weir-sim-")
		if err != nil {
			return fmt.Errorf("make disks: %w", err)
		}
		defer os.RemoveAll(dir) // all nodes have ended
		c.disks = dir
	}
	d := &director{
		scenario: s, cluster: c, net: net, timeline: &r.result.Timeline, requests: make(map[string]*request), omitted: make(map[string]bool),
		runs: runs,
	}
	ctx, cancel := context.WithCancel(context.Background())
	var carrier sync.WaitGroup
	carrier.Go(func() { _ = net.Run(ctx) }) // ended by cancel
	d.prepare()
	r.pulse(d)
	d.plan(0, func() error { return d.sample(acked) })
	if r.real != nil {
		err = r.playReal(ctx, d)
	} else {
		err = r.play(ctx, d)
	}
	cancel()
	carrier.Wait()
	if !r.cfg.Realtime {
		time.Sleep(lingerMax)
	}
	return errors.Join(append(c.errs, err)...)
}

// play carries out a scenario with synthetic work, ends the nodes, and checks the history.
func (r *run) play(ctx context.Context, d *director) error {
	s, c := d.scenario, d.cluster
	work, history := c.load, c.history
	if s.whole() != nil {
		d.plan(s.Length/2, func() error { work.Stop(); return nil })
	}
	d.plan(s.Length, func() error { work.Stop(); return r.settle(d, work) })
	err := d.run(ctx)
	err = errors.Join(err, c.unrotated(), c.stored())
	r.conclude(d, history)
	allUp := len(c.up()) == len(c.members)
	c.close()
	err = errors.Join(err, c.kept())
	expect := work.Expect()
	expect.Flows = s.flows()
	expect.Nodes = c.nodesByRole()
	expect.Ephemeral = c.ephemerals()
	r.result.Tally = check.Count(history, expect.Outcomes)
	r.result.Violations, r.result.Properties = check.Verify(history, expect)
	d.runs.conclude(r.result, s.Length, allUp)
	return err
}

// pulse tells the watcher the virtual time until the run is over.
func (r *run) pulse(d *director) {
	at := d.net.Now()
	r.alive.Store(int64(at))
	if !d.over {
		d.plan(at+pulseEvery, func() error { r.pulse(d); return nil })
	}
}

// sample adds a sample to the timeline every sampleEvery until the run is over.
func (d *director) sample(acked func() uint64) error {
	t := d.timeline
	at := d.net.Now()
	one := Sample{At: at, Acked: acked()}
	var views []node.View
	for _, m := range d.cluster.up() {
		v := m.life.node.View()
		views = append(views, v)
		one.Held += v.Held
		one.Led = one.Led || v.Leads
		if n := len(t.Elections); v.Leads && (n == 0 || t.Elections[n-1].Term < v.Term) {
			t.Elections = append(t.Elections, Election{at, m.name, v.Term})
		}
	}
	d.runs.see(views, d.paused)
	t.Samples = append(t.Samples, one)
	t.End = at
	if !d.over {
		d.plan(at+sampleEvery, func() error { return d.sample(acked) })
	}
	return nil
}

// settle waits until all records have been acked and no node has held one for a while, or time is up. Meanwhile the links become
// idle, so that the checks can compare their ends.
func (r *run) settle(d *director, work *load.Workload) error {
	at := d.net.Now()
	busy := d.replays.Load() > 0 || d.ending || d.runs.lingers(d.scenario.Length)
	if d.unacked == 0 || !work.Settled() || busy || d.cluster.unrotated() != nil || len(d.cluster.holding()) > 0 {
		d.unacked = at
	}
	last := max(d.healed, d.scenario.Length, at-time.Since(work.LastRead())) // taps may still read what they missed
	if at-d.unacked > check.DeliveryMax || at >= last+work.Settle()+overtime {
		d.over = true
		return nil
	}
	d.plan(at+settleEvery, func() error { return r.settle(d, work) })
	return nil
}

// conclude fills in the result, and ends the history.
func (r *run) conclude(d *director, h *check.History) {
	res := r.result
	res.Virtual = d.net.Now()
	res.Nodes, res.Packets = len(d.cluster.members), d.net.Packets()
	res.LeaderChanges = max(len(res.Timeline.Elections)-1, 0)
	res.Timeline.End = res.Virtual
	for i := range res.Timeline.Faults {
		if f := &res.Timeline.Faults[i]; f.To < f.From {
			f.To = res.Virtual
		}
	}
	for _, e := range d.cluster.holding() {
		h.Add(e)
	}
	h.Add(check.Event{Kind: check.EventOver, N: 1})
}
