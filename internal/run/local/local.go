// Package local runs a pipeline on a node in this process that is the only voter of its cluster.
package local

import (
	"context"
	"time"

	"weir/node"
	"weir/topology"
)

// EndEvery is how often the node is asked whether its pipeline has ended, in a run that has lasted a while. No person notices less,
// and an answer costs about 0.1 ms.
const EndEvery = 20 * time.Millisecond

// Config completes cfg for a node that creates a cluster on loopback for a pipeline. Without an ID, it has the pipeline's name.
func Config(p topology.Pipeline, cfg node.Config) node.Config {
	if cfg.ID == "" {
		cfg.ID = topology.NodeID(p.Name)
	}
	if p.Schedule.Reads() { // It runs once, now.
		p.Schedule = topology.Schedule{}
	}
	cfg.Pipelines = []topology.Pipeline{p}
	cfg.Listen = "127.0.0.1:0"
	cfg.Voters = 1
	return cfg
}

// Run runs a pipeline on such a node until it has finished or failed, or ctx is done. cfg has all of its roles.
func Run(ctx context.Context, p topology.Pipeline, cfg node.Config) error {
	n, err := node.New(Config(p, cfg))
	if err != nil {
		return err
	}
	return node.RunToEnd(ctx, n, p.Name, EndEvery, nil)
}
