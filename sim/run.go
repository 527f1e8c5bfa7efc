package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/draw"
	"weir/internal/base/exact"
	"weir/internal/fault"
	"weir/node"
	"weir/node/api"
	"weir/sim/internal/check"
	"weir/sim/internal/load"
	"weir/sim/internal/simmodel"
	"weir/sim/internal/timeline"
	"weir/sim/internal/virtualtime"
)

const (
	// lanDelay and lanJitter model the network between machines on one switch. They apply to every packet.
	lanDelay  = 300 * time.Microsecond
	lanJitter = 100 * time.Microsecond
	// ackDeadlineMargin is how long a run continues after the ack deadline, the time by which weir guarantees that all records
	// are acked. The checks can only report a missed deadline if the history extends beyond it.
	ackDeadlineMargin = time.Second
	// settlePollInterval is how often a run checks whether it has settled, which means that all records are acked.
	settlePollInterval = 50 * time.Millisecond
	// maxTimerLinger is longer than any library keeps timers after its Close: quic-go keeps closed connections for a
	// few round trips, and memberlist keeps a push/pull exchange for 10 s.
	maxTimerLinger = 60 * time.Second
	// stallTimeout is how much real time may pass without virtual time advancing. After that, some goroutine must be
	// waiting for a lock or for something outside the simulation, and the run is abandoned.
	stallTimeout = 60 * time.Second
	// clockPublishInterval is how often, in virtual time, a run publishes its clock to the watchdog that enforces
	// stallTimeout. It is small, because one virtual second can take minutes while hundreds of nodes are joining.
	clockPublishInterval = 10 * time.Millisecond
	// dataRootLength is the length to which the path above the data directories is padded. Nodes send each other errors that
	// name files, so the length of a temporary name would otherwise change the sizes of packets, and with them the run.
	dataRootLength = 128
)

// Config configures one simulated run. Only Scenario is required.
type Config struct {
	Scenario Scenario
	Seed     uint64
	Realtime bool         // run on the real clock instead of in virtual time
	Log      *slog.Logger // receives the nodes' logs; nil discards them

	// SchedulerSeed selects one of the interleavings of goroutines that are possible with Seed. It has an effect only in
	// weir-sim, the program that "make sim-exact" builds.
	SchedulerSeed uint64

	// Progress, if set, is called a few times per second of real time with the simulated time so far. It is never called
	// after Run has returned. A scenario that runs the real roles of a user's pipeline file starts with a reference run
	// without faults, during which isReference is true.
	Progress func(simulated time.Duration, isReference bool)

	// injectBug is set by tests. It edits each node's config before the node starts, to inject a bug that the checks must
	// find.
	injectBug func(*member, *node.Config)
}

// Result holds the findings and statistics of one run.
type Result struct {
	check.Tally   // the numbers of records that were read, acked, lost, duplicated and dead-lettered
	Seed          uint64
	Violations    []check.Violation
	Properties    []check.Property  // for each guarantee, how often it was checked and violated
	Outcome       *simmodel.Outcome // the comparison with the reference run; nil unless the roles of a user's pipeline file were run
	Runs          []api.Run         // if the simulated pipeline has a cron schedule, its scheduled executions, oldest first
	LeaderChanges int
	Nodes         int
	Packets       uint64        // sent by all nodes together
	Virtual, Real time.Duration // how long the run took on the simulated clock and on the wall clock
	Timeline      timeline.Timeline
	History       *check.History
	Err           error // a panic, a deadlock, or a node that stopped unexpectedly

	longestLeaderless time.Duration // for tests: the longest time for which a connected majority had no leader
	packetsBySample   []uint64      // for tests: the value of Packets at each of Timeline.Samples
}

// Held reports whether the run completed and all guarantees held.
func (r *Result) Held() bool { return r.Err == nil && len(r.Violations) == 0 }

// Run simulates a scenario once. It starts the nodes, injects the faults, waits for the records to be acked, stops the
// nodes, and checks the recorded history against weir's guarantees.
func Run(cfg Config) *Result {
	if cfg.Scenario.Real != nil {
		return runWithRealRoles(cfg)
	}
	return runSimulation(cfg, nil)
}

// runSimulation performs one run. The work is either synthetic (numbered records and simulated workers), or done by the
// real roles of a user's pipeline file. real is nil in the first case.
func runSimulation(cfg Config, real *realRoles) *Result {
	r := &simRun{cfg: cfg, real: real, result: &Result{Seed: cfg.Seed}}
	defer r.reportProgress()()
	start := time.Now()
	if cfg.Realtime {
		r.result.Err = virtualtime.CatchPanic(r.run)
	} else {
		r.runWithWatchdog()
	}
	r.result.Real = time.Since(start)
	r.result.History = r.history.Load()
	return r.result
}

// simRun is the state of one run of a scenario.
type simRun struct {
	cfg        Config
	real       *realRoles // nil if the work is synthetic
	result     *Result
	virtualNow atomic.Int64 // the latest virtual time as a time.Duration, published for the watchdog

	history atomic.Pointer[check.History] // atomic, so that it is also available if the run panics or stalls
}

// runWithWatchdog performs the run in virtual time. Meanwhile it checks, in real time, that virtual time advances.
func (r *simRun) runWithWatchdog() {
	exact.Seed(draw.Mix(r.cfg.Seed, r.cfg.SchedulerSeed))
	done := make(chan error, 1)
	go func() { done <- virtualtime.Run(r.run) }() // joined below, unless virtual time stalls
	ticker := time.NewTicker(stallTimeout)
	defer ticker.Stop()
	for last := int64(-1); ; {
		select {
		case r.result.Err = <-done:
			return
		case <-ticker.C:
			now := r.virtualNow.Load()
			if now == last {
				stuck := &Result{Seed: r.cfg.Seed} // a new Result, because the stalled run may still write to the old one
				// The error includes the stacks of the goroutines that run in virtual time, which package synctest calls a bubble.
				stuck.Err = fmt.Errorf("virtual time is stuck at %v:\n%s", time.Duration(now), virtualtime.Stacks())
				r.result = stuck
				return
			}
			last = now
		}
	}
}

// run sets up the network, the workload and the cluster, and executes the scenario. It is called in virtual time,
// unless Config.Realtime is set.
func (r *simRun) run() error {
	s := &r.cfg.Scenario
	// The reference run is the one that has no Reference to compare with. Start it at a different date, which exposes
	// pipeline steps whose output depends on the clock.
	if r.real != nil && r.real.cfg.Reference == nil {
		time.Sleep(referenceClockOffset)
	}
	net := fault.NewNetwork(r.cfg.Seed)
	net.Impose(fault.Delay{Base: lanDelay, Jitter: lanJitter}, fault.Scope{}) // An empty Scope selects all packets.
	history := check.NewHistory()
	r.history.Store(history)
	work := load.New(load.Config{
		Graph: s.Graph, Roles: s.Roles, Rate: s.Rate, Size: s.Size, Keys: s.Keys, Lossy: s.Lossy, Memory: s.Memory,
		Reruns: s.hasRerun(), Schedule: s.Schedule, Seed: r.cfg.Seed, History: history,
	})
	schedule, err := newScheduleChecker(s.Schedule, work.Undelivered)
	if err != nil {
		return err
	}
	c := newSimCluster(s, r.cfg, net, work, history)
	acked := work.Acked
	if r.real != nil {
		r.real.cfg.History = history
		// modelRun provides the user's pipeline and its roles for this run, in place of the synthetic workload.
		r.real.modelRun = s.Real.NewRun(r.real.cfg)
		c.modelRun = r.real.modelRun
		c.pipeline = c.modelRun.Pipeline()
		acked = c.modelRun.Acked
	}
	if s.Disks {
		dir, err := os.MkdirTemp("", "weir-sim-")
		if err != nil {
			return fmt.Errorf("make disks: %w", err)
		}
		defer os.RemoveAll(dir) // all nodes have exited by then
		c.dataRoot = filepath.Join(dir, strings.Repeat("d", max(dataRootLength-len(dir)-1, 1)))
		if err := os.Mkdir(c.dataRoot, 0o700); err != nil {
			return fmt.Errorf("make disks: %w", err)
		}
	}
	d := &scenarioDriver{
		scenario: s, cluster: c, net: net, timeline: &r.result.Timeline, requests: make(map[string]*pendingRequest), omitted: make(map[string]bool),
		schedule: schedule, leaders: newLeaderChecker(!s.noRelay), health: newHealthChecker(),
	}
	ctx, cancel := context.WithCancel(context.Background())
	var netGroup sync.WaitGroup
	netGroup.Go(func() { _ = net.Run(ctx) }) // stopped by cancel
	d.queueScenario()
	r.publishClock(d)
	d.runAt(0, d.superviseNodes)
	d.runAt(0, func() error { return d.sampleProgress(acked) })
	if r.real != nil {
		err = r.executeReal(ctx, d)
	} else {
		err = r.executeSynthetic(ctx, d)
	}
	d.leaders.finish(r.result)
	d.health.finish(r.result)
	cancel()
	netGroup.Wait()
	if !r.cfg.Realtime {
		time.Sleep(maxTimerLinger)
	}
	return errors.Join(append(c.errs, err)...)
}

// executeSynthetic executes a scenario with synthetic work, stops the nodes, and checks the history.
func (r *simRun) executeSynthetic(ctx context.Context, d *scenarioDriver) error {
	s, c := d.scenario, d.cluster
	work, history := c.workload, c.history
	if s.wholeInputRoles() != nil {
		d.runAt(s.Length/2, func() error { work.Stop(); return nil }) // end the input early, so that whole-input roles have time to run their program
	}
	d.runAt(s.Length, func() error {
		work.Stop()
		return d.liftStandingConditions(func() error { return r.pollUntilSettled(d, work) })
	})
	err := d.runTasks(ctx)
	// Check that any rotation of the cluster's secret has completed. Then simulate a power cut, and add the records that
	// survive it in the sinks' files to the history.
	err = errors.Join(err, c.checkRotationDone(), c.recordSinkFiles())
	r.finishResult(d, history)
	canFinishRuns := d.leaders.hasMajority && c.hasNeededNodes(s.Roles)
	c.close()
	err = errors.Join(err, c.recordFinalDeadLetters())
	expect := work.Expect()                   // what the history must show for this workload
	expect.Flows = s.throughputRequirements() // minimum throughputs
	expect.Nodes = c.nodesByRole()
	expect.Readers = work.Readers(expect.Nodes)
	expect.Ephemeral = c.ephemeralNames()
	r.result.Tally = check.Count(history, expect.Outcomes)
	r.result.Violations, r.result.Properties = check.Verify(history, expect)
	d.joins.finish(r.result, history, s.Roles, expect.Settle)
	d.schedule.finish(r.result, s.Length, canFinishRuns)
	return err
}

// publishClock publishes the virtual time for the watchdog, every clockPublishInterval until the run is finished.
func (r *simRun) publishClock(d *scenarioDriver) {
	now := d.net.Now()
	r.virtualNow.Store(int64(now))
	if !d.finished {
		d.runAt(now+clockPublishInterval, func() error { r.publishClock(d); return nil })
	}
}

// sampleProgress adds a sample to the timeline, every SampleInterval until the run is finished.
func (d *scenarioDriver) sampleProgress(acked func() uint64) error {
	t := d.timeline
	now := d.net.Now()
	sample := timeline.Sample{At: now, Acked: acked()}
	var views []node.View
	running := d.cluster.runningMembers()
	for _, m := range running {
		v := m.current.node.View()
		views = append(views, v)
		sample.Held += v.Held              // bytes of unacked records
		sample.Led = sample.Led || v.Leads // whether any node is the leader
	}
	d.schedule.observe(views, d.maybePaused, d.conditions.worst)
	snapshot := clusterSample{now, running, views, d.conditions.worst}
	d.leaders.observe(snapshot)
	d.health.observe(snapshot, d.leaders.areAllConnected(snapshot) && (d.leaders.hasMajority || d.cluster.isForming(views)))
	t.Samples = append(t.Samples, sample)
	d.packetsBySample = append(d.packetsBySample, d.net.Packets())
	t.End = now
	if !d.finished {
		d.runAt(now+timeline.SampleInterval, func() error { return d.sampleProgress(acked) })
	}
	return nil
}

// pollUntilSettled finishes the run once it has settled, or else once the ack deadline has passed. A run has settled if
// all records have been acked and no node has retained any for check.DeliveryMax, the longest time that a frame takes
// across a link. During that wait the links become idle, so that the checks can compare the states of their two ends.
func (r *simRun) pollUntilSettled(d *scenarioDriver, work *load.Workload) error {
	now := d.net.Now()
	// More records may come from a replay of dead letters, or from a repeated or scheduled execution of the pipeline.
	busy := d.activeReplays.Load() > 0 || d.rerunPending || d.schedule.hasUnfinishedRun(d.scenario.Length)
	if d.lastUnackedAt == 0 || !work.Settled() || busy || d.cluster.checkRotationDone() != nil || len(d.cluster.heldRecordEvents()) > 0 {
		d.lastUnackedAt = now
	}
	last := max(d.lastFaultEndAt, d.scenario.Length, now-time.Since(work.LastRead())) // taps may still be catching up
	// The ack deadline counts from the last fault and the last read.
	isOverdue := now >= last+work.Stall()+ackDeadlineMargin
	if (now-d.lastUnackedAt > check.DeliveryMax || isOverdue) && !d.health.isWaiting() {
		d.finished = true
		return nil
	}
	d.runAt(now+settlePollInterval, func() error { return r.pollUntilSettled(d, work) })
	return nil
}

// finishResult fills in the statistics of the result, and adds the final events to the history.
func (r *simRun) finishResult(d *scenarioDriver, h *check.History) {
	res := r.result
	res.Virtual = d.net.Now()
	res.Nodes, res.Packets = len(d.cluster.members), d.net.Packets()
	res.packetsBySample = d.packetsBySample
	res.Timeline.RecordElections(h)
	res.LeaderChanges = res.Timeline.LeaderChanges()
	res.Timeline.End = res.Virtual
	for i := range res.Timeline.Faults {
		if f := &res.Timeline.Faults[i]; f.To < f.From {
			f.To = res.Virtual
		}
	}
	// Record the unacked records that nodes still retain.
	for _, e := range d.cluster.heldRecordEvents() {
		h.Add(e)
	}
	// Mark the end of the run. For this kind of event, N is a flag. It tells the checks that the history continues with one
	// event for each dead letter that is still stored.
	h.Add(check.Event{Kind: check.EventOver, N: 1})
}
