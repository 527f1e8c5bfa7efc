package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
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

// asFirstPass returns a status in which a pass has the name of the first one, which is the only name that the verbs know.
func asFirstPass(st api.Status, pass string) api.Status {
	first := topology.FirstPass(pass)
	if first == pass {
		return st
	}
	st.Pipelines = renamed(st.Pipelines, pass, first, func(p *api.Pipeline) *string { return &p.Name })
	st.Edges = renamed(st.Edges, pass, first, func(e *api.Edge) *string { return &e.Pipeline })
	st.Roles = renamed(st.Roles, pass, first, func(r *api.Role) *string { return &r.Pipeline })
	return st
}

// renamed returns a copy of a list in which the name to takes the place of from. What had that name before is left out.
func renamed[T any](list []T, from, to string, name func(*T) *string) []T {
	list = slices.DeleteFunc(slices.Clone(list), func(x T) bool { return *name(&x) == to })
	for i := range list {
		if n := name(&list[i]); *n == from {
			*n = to
		}
	}
	return list
}
