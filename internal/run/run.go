// Package run runs a pipeline to its end at a place: in this process, in processes on this machine, or on a cluster. Each place starts
// its nodes, has runmonitor.Watch watch them, and stops them. The package prints nothing. DESIGN.md lists its clients.
package run

import (
	"context"
	"fmt"
	"os"
	"time"

	"weir/internal/assemble"
	"weir/internal/callerdir"
	"weir/internal/connector/kinds"
	"weir/internal/exitcode"
	"weir/internal/plan"
	"weir/internal/runmonitor"
	"weir/node"
	"weir/node/api"
	"weir/node/tap"
	"weir/topology"
)

// ErrTimedOut is the cause of an interrupt that nobody will repeat. A place then does not wait long for the records in flight.
var ErrTimedOut = fmt.Errorf("%w", exitcode.ErrInterrupted)

// TimeoutError is an ErrTimedOut after which the calls in flight may still take some time.
type TimeoutError struct{ CallWait time.Duration }

func (TimeoutError) Error() string { return ErrTimedOut.Error() }
func (TimeoutError) Unwrap() error { return ErrTimedOut }

// Config says what to run.
type Config struct {
	// Plan has the pipeline and its roles, for a way that fits the place. If it is nil, Pipeline is run, and Node has the roles that
	// this process serves.
	Plan     *plan.Plan
	Pipeline topology.Pipeline

	// Node configures each node in this process. The place fills in how the node finds the others.
	Node node.Config
	// Env is for the roles of Plan. The place fills in what follows from the node.
	Env assemble.Env
	// Adapt may replace parts of each role of Plan that this process serves. It may be nil.
	Adapt func(name string, role *node.Role)

	// Hasty says that a part of the result is of no use, so an interrupt does not wait for the records in flight.
	Hasty bool
	// Look is given each status. It may be nil.
	Look runmonitor.StatusHandler
}

// Target is where a pipeline runs: Here, *Processes or Cluster.
type Target interface {
	run(context.Context, Config) error
}

// Run runs a pipeline until it has finished or failed, or Look ends it. The end of ctx is an interrupt. Run then returns its cause, or
// for Processes exitcode.ErrInterrupted. The error of a failed pipeline is a *node.FailedError. Run returns with nothing running.
func Run(ctx context.Context, cfg Config, at Target) error {
	if cfg.Look == nil {
		cfg.Look = func(api.Status) error { return nil }
	}
	return at.run(ctx, cfg)
}

func (cfg Config) pipeline() topology.Pipeline {
	if cfg.Plan != nil {
		return cfg.Plan.Pipeline()
	}
	return cfg.Pipeline
}

// roles returns those of the plan.
func (cfg Config) roles() []string {
	if cfg.Plan == nil {
		return nil
	}
	return cfg.Plan.Roles()
}

// watch is runmonitor.Watch with an error for a failed pipeline.
func watch(ctx context.Context, at runmonitor.StatusSource, pipeline string, look runmonitor.StatusHandler) error {
	p, err := runmonitor.Watch(ctx, at, pipeline, look)
	if p.State == "failed" {
		return &node.FailedError{Pipeline: p}
	}
	return err
}

// newNode makes the node of that number in this process, from 1. It serves the roles that have so many nodes, and do not travel to a
// cluster. There, each tap gets a spread, which fits its blocks to the workers.
func (cfg Config) newNode(number int) (n *node.Node, spreads []*tap.Spread, err error) {
	own, env := cfg.Node, cfg.Env
	env.Node, env.DataDir, env.Log = own.ID, own.DataDir, own.Log
	if own.Caller.Path != "" {
		env.Node, env.DataDir = callerdir.NodeName, own.Caller.Path
	}
	for _, name := range cfg.roles() {
		f, onCluster := cfg.Plan.File(), cfg.Plan.RunMode().Place == plan.RemoteCluster
		r := f.Roles[name]
		if r.Nodes < number || onCluster && f.IsShippable(name) || kinds.TapTraits(r.Tap).Unserved {
			continue
		}
		if onCluster && r.Tap != nil && cfg.Plan.RunMode().Spread {
			size := tap.Size(r.Tap)
			if kinds.TapTraits(r.Tap).Stdin {
				size = tap.Unread(os.Stdin)
			}
			env.Spread = tap.NewSpread(size)
			spreads = append(spreads, env.Spread)
		}
		role, err := assemble.BuildRole(cfg.Plan, f.Pipeline.Name+"/"+name, env)
		if err != nil {
			return nil, nil, err
		}
		if own.Caller.Path != "" {
			role.Name = topology.FirstPass(own.Caller.Pass) + "/" + name
		}
		if cfg.Adapt != nil {
			cfg.Adapt(name, &role)
		}
		own.Roles = append(own.Roles, role)
	}
	n, err = node.New(own)
	return n, spreads, err
}
