// Package run runs a pipeline to its end at a place: in this process, in processes on this machine, or on a cluster. Each place starts
// its nodes, has supervise.Watch watch them, and stops them. The package prints nothing. DESIGN.md lists its clients.
package run

import (
	"context"
	"fmt"
	"os"

	"weir/internal/base/exit"
	"weir/internal/connector/kinds"
	"weir/internal/supervise"
	"weir/node"
	"weir/node/api"
	"weir/node/spec"
	"weir/node/tap"
	"weir/topology"
)

// ErrTimedOut is the cause of an interrupt that nobody will repeat. A place then does not wait long for the records in flight.
var ErrTimedOut = fmt.Errorf("%w", exit.ErrInterrupted)

// Config says what to run.
type Config struct {
	// File has the pipeline and its roles. If it is nil, Pipeline is run, and Node has the roles that this process serves.
	File     *spec.File
	Pipeline topology.Pipeline

	// Node configures each node in this process. The place fills in how the node finds the others.
	Node node.Config
	// Options are for the roles of File. The place fills in what follows from the node.
	Options node.AssembleOptions
	// Adapt may replace parts of each role of File that this process serves. It may be nil.
	Adapt func(name string, role *node.Role)

	// Hasty says that a part of the result is of no use, so an interrupt does not wait for the records in flight.
	Hasty bool
	// Look is given each status. It may be nil.
	Look supervise.Look
}

// A Place is where a pipeline runs: Here, *Processes or Cluster.
type Place interface {
	run(context.Context, Config) error
}

// Run runs a pipeline until it has finished or failed, or Look ends it. The end of ctx is an interrupt, whose cause Run returns.
// The error of a failed pipeline is a *node.FailedError. Run returns with nothing running.
func Run(ctx context.Context, cfg Config, at Place) error {
	if cfg.Look == nil {
		cfg.Look = func(api.Status) error { return nil }
	}
	return at.run(ctx, cfg)
}

func (cfg Config) pipeline() topology.Pipeline {
	if cfg.File != nil {
		return cfg.File.Pipeline
	}
	return cfg.Pipeline
}

// watch is supervise.Watch with an error for a failed pipeline.
func watch(ctx context.Context, at supervise.Place, pipeline string, look supervise.Look) error {
	p, err := supervise.Watch(ctx, at, pipeline, look)
	if p.State == "failed" {
		return &node.FailedError{Pipeline: p}
	}
	return err
}

// newNode makes the node of that number in this process, from 1. It serves the roles that have so many nodes and do not travel.
// On a cluster, spreads collects what fits the blocks of each tap to the workers. Otherwise it is nil.
func (cfg Config) newNode(number int, spreads *[]*tap.Spread) (*node.Node, error) {
	own, opt := cfg.Node, cfg.Options
	if cfg.File == nil {
		return node.New(own)
	}
	opt.Node, opt.DataDir, opt.Log = own.ID, own.DataDir, own.Log
	if spreads == nil {
		opt.Memory, opt.Prune = own.Memory, true
	}
	for _, name := range cfg.File.Pipeline.Graph.Roles() {
		r := cfg.File.Roles[name]
		if logged, _ := cfg.File.Pipeline.Role(name); r.Nodes < number || travels(logged) || logged.Put {
			continue
		}
		if spreads != nil && r.Tap != nil {
			size := tap.Size(r.Tap)
			if kinds.OfTap(r.Tap).Stdin {
				size = tap.Unread(os.Stdin)
			}
			opt.Spread = tap.NewSpread(size)
			*spreads = append(*spreads, opt.Spread)
		}
		role, err := node.Assemble(cfg.File, cfg.File.Pipeline.Name+"/"+name, opt)
		if err != nil {
			return nil, err
		}
		if cfg.Adapt != nil {
			cfg.Adapt(name, &role)
		}
		own.Roles = append(own.Roles, role)
	}
	return node.New(own)
}
