package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/run/runmonitor"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// inProcessPollInterval is the longest time between two status polls of a node in this process. Polls are more frequent
// just after the Raft log has changed. A user would not notice a shorter interval, and each poll costs about 0.5 ms
// while programs keep the cores busy.
const inProcessPollInterval = 100 * time.Millisecond

// InProcess is a Target, a place where a pipeline runs. It runs all nodes in the current process, as `weir run` does. The
// first node serves every role and is the only Raft voter. If a role is configured with several nodes, the additional
// nodes also run in this process.
type InProcess struct {
	// Node is the first node. A caller that needs access to it creates it with NewNode. If it is nil, Run creates it.
	Node *node.Node
	// Every is the poll interval: the longest time between two status polls. Zero means inProcessPollInterval.
	Every time.Duration
}

// StandaloneConfig completes cfg for a node that bootstraps its own cluster on the loopback interface and runs p. The
// node ID defaults to the pipeline's name.
func StandaloneConfig(p topology.Pipeline, cfg node.Config) node.Config {
	cfg.ID = cmp.Or(cfg.ID, topology.NodeID(p.Name))
	cfg.Pipelines = []topology.Pipeline{p}
	cfg.Listen = "127.0.0.1:0"
	cfg.Voters = 1
	return cfg
}

// NewNode creates the first node of an InProcess run.
func NewNode(cfg Config) (*node.Node, error) {
	cfg.Node = StandaloneConfig(cfg.pipeline(), cfg.Node)
	n, _, err := cfg.newNode(1) // Nodes are numbered from 1.
	return n, err
}

func (t InProcess) run(ctx context.Context, cfg Config) (err error) {
	if t.Node == nil {
		if t.Node, err = NewNode(cfg); err != nil {
			return err
		}
	}
	runCtx := ctx
	// Hasty means that an interrupt aborts the run without draining the records in flight. A node is killed instead of
	// drained if its context is cancelled with the cause node.ErrKilled.
	if cfg.Hasty {
		killCtx, kill := context.WithCancelCause(context.WithoutCancel(ctx))
		defer kill(nil)
		defer context.AfterFunc(ctx, func() { kill(errors.Join(context.Cause(ctx), node.ErrKilled)) })()
		runCtx = killCtx
	}
	p, startedNodes, wantedNodes := cfg.pipeline(), 1, 1
	for _, name := range cfg.roleNames() {
		if cfg.OnlyRoles == nil {
			wantedNodes = max(wantedNodes, cfg.Plan.File().Roles[name].Nodes)
		}
	}
	cfg.Node = StandaloneConfig(p, cfg.Node)
	cfg.Node.Pipelines, cfg.Node.Join = nil, []string{t.Node.Addr()} // The additional nodes join the first one.
	additionalCtx, stopAdditional := context.WithCancelCause(context.WithoutCancel(ctx))
	var g errgroup.Group
	// RunToEnd runs the first node until the pipeline ends, and calls this function with each status that it polls.
	err = runmonitor.RunToEnd(runCtx, t.Node, p.Name, cmp.Or(t.Every, inProcessPollInterval), func(st api.Status) error {
		// Start the additional nodes once the pipeline appears in the status. Before that, there is no cluster to join.
		for ; startedNodes < wantedNodes && runmonitor.PipelineOf(st, p.Name).State != ""; startedNodes++ {
			cfg.Node.ID = topology.NodeID(fmt.Sprintf("%s-%d", t.Node.ID(), startedNodes+1))
			n, _, err := cfg.newNode(startedNodes + 1)
			if err != nil {
				return err
			}
			g.Go(func() error { return n.Run(additionalCtx) }) // stopped by stopAdditional
		}
		return cfg.Look(st) // Look is the caller's callback for each status.
	})
	stopAdditional(node.ErrKilled) // The first node has stopped, so the others cannot leave gracefully.
	if nodeErr := g.Wait(); nodeErr != nil {
		return errors.Join(err, nodeErr)
	}
	return err
}

// RunToEnd audits a node only if it has these methods.
var _ runmonitor.Observable = (*node.Node)(nil)
