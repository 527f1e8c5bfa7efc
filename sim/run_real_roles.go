package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/node/api"
	"weir/sim/internal/check"
	"weir/sim/internal/simmodel"
)

// This file runs a scenario with the real roles of a user's pipeline file, instead of synthetic work. The correct
// output of such roles is not known in advance. The pipeline therefore first runs without faults (the reference run, or
// undisturbed run), and the sinks of the run with faults are compared with those of the reference run.

const (
	// statusPollInterval is how often a run checks whether its pipeline has finished.
	statusPollInterval = 500 * time.Millisecond
	// A role that would reach outside the simulation is replaced by a stub, which passes its input on unchanged. Later roles
	// may reject all of that unchanged input, which leaves nothing to test. stubCheckAt is the virtual time at which the
	// reference run checks for that, having read a little input, and aborts if so.
	stubCheckAt = 2 * time.Second
	// referenceClockOffset is how much later in virtual time the reference run starts than the run with faults. The year,
	// month, day, hour, minute and second all differ. A step whose output depends on any of them thus shows up as a difference.
	referenceClockOffset = 400*24*time.Hour + 13*time.Hour + 31*time.Minute + 7*time.Second
)

// The results of Result.Verdict.
const (
	VerdictExact    = "exact"    // The sinks hold the same lines as in the reference run.
	VerdictAllowed  = "allowed"  // The sinks differ, but only as the pipeline's own settings allow.
	VerdictViolated = "violated" // A guarantee was violated.
)

// ErrUndisturbed means that the reference run has failed. The pipeline cannot be simulated until it is fixed.
var ErrUndisturbed = errors.New("the pipeline fails even without faults")

// Verdict classifies a run with real roles as one of the Verdict constants. r.Held reports whether all guarantees have
// held, and the outcome's Findings are the differences that the pipeline's settings allow.
func (r *Result) Verdict() string {
	switch {
	case !r.Held():
		return VerdictViolated
	case r.Outcome != nil && len(r.Outcome.Findings) > 0:
		return VerdictAllowed
	}
	return VerdictExact
}

// realRoles is the additional state of a run with real roles. In the reference run, cfg.Reference is nil.
type realRoles struct {
	cfg      simmodel.Config
	modelRun *simmodel.Run       // the simulated input, and the lines that each sink has received
	endState simmodel.FinalState // how the run ended, which determines the differences that are allowed
}

// runWithRealRoles implements Run for a scenario with real roles. It performs the reference run first, unless one with
// the same load (input rate, duration and nodes) is cached.
func runWithRealRoles(cfg Config) *Result {
	s := &cfg.Scenario
	start := time.Now()
	// RealTime runs the calls to the user's programs outside virtual time, which stands still during each call.
	modelCfg := simmodel.Config{Roles: s.Roles, RealTime: simmodel.NewRealTime()}
	modelCfg.Load = simmodel.Load{Rate: s.Rate, Length: s.Length, Nodes: make(map[string][]string)}
	for _, r := range s.Roles {
		modelCfg.Nodes[r.Name] = s.nodeNames(r.Name)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var programs sync.WaitGroup
	programs.Go(func() { modelCfg.RealTime.Run(ctx) }) // stopped by cancel
	defer programs.Wait()
	defer cancel()
	// s.Real is the user's pipeline. Its method Reference returns the cached reference run for this load, or else calls the
	// function to perform one.
	reference, err := s.Real.Reference(modelCfg.Load, func() (*simmodel.Run, error) {
		ref := &realRoles{cfg: modelCfg}
		if err := runSimulation(Config{Scenario: s.referenceScenario(), Log: cfg.Log, Progress: cfg.Progress}, ref).Err; err != nil {
			reason, _, _ := strings.Cut(err.Error(), "\n")
			return nil, fmt.Errorf("%w: %s", ErrUndisturbed, strings.TrimSuffix(reason, ":"))
		}
		return ref.modelRun, nil
	})
	if err != nil {
		return &Result{Seed: cfg.Seed, Err: err}
	}
	modelCfg.Reference = reference
	res := runSimulation(cfg, &realRoles{cfg: modelCfg})
	res.Real = time.Since(start) // Here Real means real time: how long the runs took by the wall clock.
	return res
}

// executeReal executes the scenario with real roles, verifies the result, and stops the nodes.
func (r *simRun) executeReal(ctx context.Context, d *scenarioDriver) error {
	c := d.cluster
	defer c.close()
	d.runAt(d.scenario.Length+statusPollInterval, func() error { return r.pollUntilEnded(ctx, d) })
	if r.real.cfg.Reference == nil {
		// Miscast returns an error if a stub is an unsuitable substitute for its role, in that all input so far has become dead
		// letters downstream of it.
		d.runAt(min(stubCheckAt, d.scenario.Length), c.modelRun.Miscast)
	}
	// Run the scenario's script, and check that any rotation of the cluster's secret has completed.
	err := errors.Join(d.runTasks(ctx), c.checkRotationDone())
	r.finishResult(d, c.history)
	if err != nil {
		return err
	}
	return r.verifyReal(c)
}

// pollUntilEnded records the state of the pipeline, and queues itself again until the pipeline has finished, has
// failed, or is stuck.
func (r *simRun) pollUntilEnded(ctx context.Context, d *scenarioDriver) error {
	c, now := d.cluster, d.net.Now()
	p, hasLeader := c.pipelineStatus(ctx)
	// The cluster has started anew if its only node has restarted without a data directory.
	r.real.endState = simmodel.FinalState{Leaderless: !hasLeader && !d.leaders.hasMajority, Shards: c.shards(),
		Anew: c.dataRoot == "" && len(c.members) == 1 && c.bootstrap.startCount > 1}
	// The Raft log has been rewound if a recovery from quorum loss has rolled it back to before a change of a shard.
	r.real.endState.Rewound = d.rolledBackShardChange
	// In a split brain, old voters have returned after a recovery. Record that only if the pipeline has failed.
	r.real.endState.Split = p.State == "failed" && c.hadSplitBrain()
	r.real.endState.StateUnusable = p.State == "failed" && c.hasUnusableState()
	r.real.endState.DeadLettersWait = slices.ContainsFunc(c.runningMembers(), func(m *member) bool {
		return m.current.node.View().DeadLettersWait
	})
	if p.State != "finished" {
		r.real.endState.Stuck = cmp.Or(p.Reason, "its records do not move")
	}
	// The cluster is idle if no rotation of its secret is under way, no node holds unacked records, and all faults are over.
	idle := c.checkRotationDone() == nil && len(c.heldRecordEvents()) == 0 && now > d.lastFaultEndAt
	// Stop polling if the pipeline has finished with all its input read and acked (Drained), if it has failed, or if it has made
	// no progress for too long since the faults and the input ended (Stuck).
	isStuck := c.modelRun.StuckUnder(now-max(d.lastFaultEndAt, d.scenario.Length), d.conditions.worst)
	hasEnded := p.State == "finished" && idle && c.modelRun.Drained() || p.State == "failed" || isStuck
	d.finished = hasEnded && !d.health.isWaiting()
	if d.finished && !c.modelRun.Drained() {
		r.real.endState.Stuck = cmp.Or(r.real.endState.Stuck, "some of its input is not delivered")
	}
	if !d.finished {
		d.runAt(d.net.Now()+statusPollInterval, func() error { return r.pollUntilEnded(ctx, d) })
	}
	return nil
}

// pipelineStatus returns the pipeline as "weir status" shows it, and whether the cluster has a leader.
func (c *simCluster) pipelineStatus(ctx context.Context) (p api.Pipeline, hasLeader bool) {
	up := c.runningMembers()
	if len(up) == 0 {
		return api.Pipeline{Reason: "no node is left"}, true
	}
	leader, _ := c.leader()
	st, err := cmp.Or(leader, up[0]).current.node.Status(ctx)
	if err != nil || len(st.Pipelines) == 0 {
		return api.Pipeline{Reason: "no node knows it"}, leader != nil
	}
	return st.Pipelines[0], leader != nil
}

// verifyReal compares the sinks with those of the reference run, and checks the history of the links and the Raft log.
// For the reference run itself, it only checks that the run is usable. The nodes are still running.
func (r *simRun) verifyReal(c *simCluster) error {
	if r.real.cfg.Reference == nil {
		if reason := r.real.endState.Stuck; reason != "" {
			return errors.New(reason)
		}
		return c.modelRun.Miscast()
	}
	// Judge compares the sinks with those of the reference run.
	evaluation := r.real.modelRun.Judge(r.real.endState)
	res := r.result
	res.Outcome = &evaluation.Outcome
	res.Tally = evaluation.Tally
	res.Violations = evaluation.Violations
	res.Properties = evaluation.Properties
	if r.real.endState.Anew {
		return nil // Each restart has legitimately created a new cluster, so the checks of the log do not apply.
	}
	expect := check.Expect{Flows: r.cfg.Scenario.throughputRequirements(), Ephemeral: c.ephemeralNames()}
	// The last argument says whether the pipeline has finished. Only then are the links checked, because those of a stuck
	// pipeline may be blocked for good reason.
	violations, properties := check.VerifyNodes(c.history, expect, evaluation.Stuck == "")
	res.Violations = append(res.Violations, violations...)
	res.Properties = append(res.Properties, properties...)
	return nil
}
