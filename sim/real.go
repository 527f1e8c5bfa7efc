package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"weir/internal/simmodel"
	"weir/node/api"
	"weir/sim/check"
)

// This file runs a scenario with the roles of a pipeline file, and the undisturbed run that it is compared with.

const (
	// statusEvery is how often a run asks whether its pipeline has finished.
	statusEvery = 500 * time.Millisecond
	// castCheckAt is when the undisturbed run has read a short sample, and may end early because of its stand-ins.
	castCheckAt = 2 * time.Second
	// otherDay is how much later the undisturbed run begins. All fields of its clock differ, which shows a step that reads any of them.
	otherDay = 400*24*time.Hour + 13*time.Hour + 31*time.Minute + 7*time.Second
)

// The verdicts of a run.
const (
	VerdictExact    = "exact"    // The sinks hold what an undisturbed run gives.
	VerdictAllowed  = "allowed"  // They differ as the pipeline's own settings allow.
	VerdictViolated = "violated" // A guarantee was violated.
)

// ErrUndisturbed says that a pipeline cannot be simulated until it is mended.
var ErrUndisturbed = errors.New("the pipeline fails even without faults")

// Verdict judges a run that has an Outcome.
func (r *Result) Verdict() string {
	switch {
	case !r.Held():
		return VerdictViolated
	case r.Outcome != nil && len(r.Outcome.Findings) > 0:
		return VerdictAllowed
	}
	return VerdictExact
}

// realRun is what a run has besides if it has real roles.
type realRun struct {
	cfg   simmodel.Config
	world *simmodel.Run
	end   simmodel.Ending
}

// runReal is Run for a scenario with real roles.
func runReal(cfg Config) *Result {
	s := &cfg.Scenario
	start := time.Now()
	with := simmodel.Config{Roles: s.Roles, RealTime: simmodel.NewRealTime()}
	with.Load = simmodel.Load{Rate: s.Rate, Length: s.Length, Nodes: make(map[string][]string)}
	for _, r := range s.Roles {
		with.Nodes[r.Name] = s.nodeNames(r.Name)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var programs sync.WaitGroup
	programs.Go(func() { with.RealTime.Run(ctx) }) // ended by cancel
	defer programs.Wait()
	defer cancel()
	reference, err := s.Real.Reference(with.Load, func() (*simmodel.Run, error) {
		calm := &realRun{cfg: with}
		if err := runWith(Config{Scenario: s.undisturbed(), Log: cfg.Log, Progress: cfg.Progress}, calm).Err; err != nil {
			why, _, _ := strings.Cut(err.Error(), "\n")
			return nil, fmt.Errorf("%w: %s", ErrUndisturbed, strings.TrimSuffix(why, ":"))
		}
		return calm.world, nil
	})
	if err != nil {
		return &Result{Seed: cfg.Seed, Err: err}
	}
	with.Reference = reference
	res := runWith(cfg, &realRun{cfg: with})
	res.Real = time.Since(start)
	return res
}

// playReal is play for real roles.
func (r *run) playReal(ctx context.Context, d *director) error {
	c := d.cluster
	defer c.close()
	d.plan(d.scenario.Length+statusEvery, func() error { return r.settleReal(ctx, d) })
	if r.real.cfg.Reference == nil {
		d.plan(min(castCheckAt, d.scenario.Length), c.world.Miscast)
	}
	err := errors.Join(d.run(ctx), c.unrotated())
	r.conclude(d, c.history)
	if err != nil {
		return err
	}
	return r.judgeReal(c)
}

// settleReal asks for the state of the pipeline until it has ended, or is stuck.
func (r *run) settleReal(ctx context.Context, d *director) error {
	c, now := d.cluster, d.net.Now()
	p, led := c.state(ctx)
	r.real.end = simmodel.Ending{Leaderless: !led, Shards: c.shards(), Anew: c.disks == "" && len(c.members) == 1 && c.bootstrap.boots > 1}
	r.real.end.Rewound = d.rewound
	r.real.end.Split = p.State == "failed" && c.ledTwoLogs()
	if p.State != "finished" {
		r.real.end.Stuck = cmp.Or(p.Reason, "its records do not move")
	}
	calm := c.unrotated() == nil && len(c.holding()) == 0 && now > d.healed
	d.over = p.State == "finished" && calm && c.world.Drained() || p.State == "failed" || c.world.Stuck(now-max(d.healed, d.scenario.Length))
	if d.over && !c.world.Drained() {
		r.real.end.Stuck = cmp.Or(r.real.end.Stuck, "some of its input is not delivered")
	}
	if !d.over {
		d.plan(d.net.Now()+statusEvery, func() error { return r.settleReal(ctx, d) })
	}
	return nil
}

// state returns the pipeline as weir status shows it, and whether a node leads.
func (c *cluster) state(ctx context.Context) (p api.Pipeline, led bool) {
	up := c.up()
	if len(up) == 0 {
		return api.Pipeline{Reason: "no node is left"}, true
	}
	leader, _ := c.leader()
	st, err := cmp.Or(leader, up[0]).life.node.Status(ctx)
	if err != nil || len(st.Pipelines) == 0 {
		return api.Pipeline{Reason: "no node knows it"}, leader != nil
	}
	return st.Pipelines[0], leader != nil
}

// judgeReal compares the sinks with those of the undisturbed run, and checks the links and the log. The nodes still run.
func (r *run) judgeReal(c *cluster) error {
	if r.real.cfg.Reference == nil {
		if why := r.real.end.Stuck; why != "" {
			return errors.New(why)
		}
		return c.world.Miscast()
	}
	j := r.real.world.Judge(r.real.end)
	res := r.result
	res.Outcome = &j.Outcome
	res.Tally = j.Tally
	res.Violations = j.Violations
	res.Properties = j.Properties
	if r.real.end.Anew {
		return nil // Each start has rightly begun a new cluster.
	}
	expect := check.Expect{Flows: r.cfg.Scenario.flows(), Ephemeral: c.ephemerals()}
	violations, properties := check.VerifyNodes(c.history, expect, j.Stuck == "")
	res.Violations = append(res.Violations, violations...)
	res.Properties = append(res.Properties, properties...)
	return nil
}
