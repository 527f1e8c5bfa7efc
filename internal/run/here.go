package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/runmonitor"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// hereEvery is how often a node in this process is asked for the status, in a run that has lasted a while. No person notices less,
// and an answer costs about 0.1 ms.
const hereEvery = 20 * time.Millisecond

// InProcess is this process. Its first node serves every role, and is the only voter. A role that has several nodes gets them all here.
type InProcess struct {
	Node  *node.Node    // The first node, if the caller needs it and so has made it. Otherwise Run calls NewNode.
	Every time.Duration // The longest time between two statuses; 0 means hereEvery.
}

// StandaloneConfig completes cfg for a node that creates a cluster on loopback for a pipeline. Without an ID, it has the pipeline's name.
func StandaloneConfig(p topology.Pipeline, cfg node.Config) node.Config {
	cfg.ID = cmp.Or(cfg.ID, topology.NodeID(p.Name))
	cfg.Pipelines = []topology.Pipeline{p}
	cfg.Listen = "127.0.0.1:0"
	cfg.Voters = 1
	return cfg
}

// NewNode makes the first node of a run in this process.
func NewNode(cfg Config) (*node.Node, error) {
	cfg.Node = StandaloneConfig(cfg.pipeline(), cfg.Node)
	n, _, err := cfg.newNode(1)
	return n, err
}

func (at InProcess) run(ctx context.Context, cfg Config) (err error) {
	if at.Node == nil {
		if at.Node, err = NewNode(cfg); err != nil {
			return err
		}
	}
	running := ctx
	if cfg.Hasty {
		killed, kill := context.WithCancelCause(context.WithoutCancel(ctx))
		defer kill(nil)
		defer context.AfterFunc(ctx, func() { kill(errors.Join(context.Cause(ctx), node.ErrKilled)) })()
		running = killed
	}
	p, started, nodes := cfg.pipeline(), 1, 1
	for _, name := range cfg.roles() {
		nodes = max(nodes, cfg.Plan.File().Roles[name].Nodes)
	}
	cfg.Node = StandaloneConfig(p, cfg.Node)
	cfg.Node.Pipelines, cfg.Node.Join = nil, []string{at.Node.Addr()} // The further nodes join the first.
	others, end := context.WithCancelCause(context.WithoutCancel(ctx))
	var g errgroup.Group
	// RunToEnd is runmonitor.Watch for a node. It alone hears of changes in the node's log.
	err = node.RunToEnd(running, at.Node, p.Name, cmp.Or(at.Every, hereEvery), func(st api.Status) error {
		for ; started < nodes && runmonitor.PipelineOf(st, p.Name).State != ""; started++ { // not before there is a cluster to join
			cfg.Node.ID = topology.NodeID(fmt.Sprintf("%s-%d", at.Node.ID(), started+1))
			n, _, err := cfg.newNode(started + 1)
			if err != nil {
				return err
			}
			g.Go(func() error { return n.Run(others) }) // ended by end
		}
		return cfg.Look(st)
	})
	end(node.ErrKilled) // nobody is left to whom they could say good-bye
	if failed := g.Wait(); failed != nil {
		return errors.Join(err, failed)
	}
	return err
}
