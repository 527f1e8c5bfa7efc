package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"weir/internal/base/wait"
	"weir/internal/run/passes"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// This file starts a run on a cluster again when a node of a whole role is lost. internal/run/passes decides, and keeps the sinks.

// passWait is how long the change to a further pass waits for a leader: the lost node may have led.
const passWait = 30 * time.Second

// run is runOnNode, with further passes where the pipeline has whole roles. What comes of those roles is written when it has finished.
func (c *cluster) run(ctx context.Context, r *clusterRun) error {
	if r.file != nil {
		r.passes = passes.New(r.file, os.Stdin)
	}
	r.config.Roles = r.passes.Keep(r.config.Roles)
	err := c.runOnNode(ctx, r)
	if err == nil {
		err = r.passes.Deliver(ctx, node.Config{Secret: newSecret(), Memory: r.config.Memory, Log: r.config.Log})
	}
	return cmp.Or(err, r.passes.Close())
}

// followPasses is follow for one pass after the other.
func (r *clusterRun) followPasses(ctx, alive context.Context) error {
	defer r.passes.Stop()
	for {
		err := r.follow(ctx, alive)
		lost, again := errors.AsType[*passes.Loss](err)
		if !again {
			return err
		}
		next, err := r.passes.Next(r.pipeline, lost)
		if err != nil {
			return err
		}
		r.hitch.say(lost.Error() + ": the input is read again")
		if err := r.replace(ctx, next); err != nil {
			return cmp.Or(context.Cause(ctx), fmt.Errorf("%v; the cluster does not start the run again: %w", lost, err))
		}
	}
}

// replace ends the present pass, and applies the next.
func (r *clusterRun) replace(ctx context.Context, next topology.Pipeline) error {
	ctx, cancel := context.WithTimeout(ctx, passWait)
	defer cancel()
	if r.node.Dismiss(ctx, r.pipeline.Name, true) != nil {
		return errors.New("it has no leader")
	}
	r.pipeline = next
	for {
		_, err := r.node.Apply(ctx, api.Revision{Pipeline: next})
		if err == nil || wait.Sleep(ctx, pollEvery) != nil {
			return err
		}
	}
}

// onlyPipeline returns what a status says of one pipeline, under another name. The verbs do not know the name of a run or a pass.
func onlyPipeline(st api.Status, name, as string) api.Status {
	st.Pipelines = renamed(st.Pipelines, name, as, func(p *api.Pipeline) *string { return &p.Name })
	st.Edges = renamed(st.Edges, name, as, func(e *api.Edge) *string { return &e.Pipeline })
	st.Roles = renamed(st.Roles, name, as, func(r *api.Role) *string { return &r.Pipeline })
	return st
}

// renamed returns copies of the entries that have the name from, with the name to.
func renamed[T any](list []T, from, to string, name func(*T) *string) (kept []T) {
	for _, x := range list {
		if n := name(&x); *n == from {
			*n = to
			kept = append(kept, x)
		}
	}
	return kept
}
