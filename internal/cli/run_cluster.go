package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"weir/internal/base/exit"
	"weir/internal/base/platform"
	"weir/internal/base/wait"
	"weir/node"
	"weir/node/api"
	"weir/node/tap"
	"weir/topology"
)

const (
	// admitEvery is how often a node that joins is asked whether it is admitted. That costs no traffic.
	admitEvery = 5 * time.Millisecond
	// surveyEach is what each node adds to the pause between two statuses, at the start of a run and at most. An answer costs a node
	// about a millisecond.
	surveyEach, surveyEachMax = 2 * time.Millisecond, 20 * time.Millisecond
	// applyEvery is how often a run offers its pipeline while nobody leads: several times in an election.
	applyEvery = 100 * time.Millisecond
	// removeWait is how long the end of a run tries to remove its pipeline. After that the cluster does, since the owner is gone.
	removeWait = 10 * time.Second
	// runNameMax is the most bytes of a pipeline's name that go into the name of a run. The random part needs the rest.
	runNameMax = 32
)

// errOldCluster refuses a run whose roles or files must travel.
var errOldCluster = errors.New("the cluster has nodes of a release that takes no programs from others: upgrade all nodes first")

// runName returns a name for one run of a pipeline, and for its node. A cluster may have several runs of one pipeline.
func runName(pipeline string) string {
	return string(node.NewID(pipeline[:min(len(pipeline), runNameMax)]))
}

// clusterRun is one run of a pipeline on a cluster. Nodes with --allow-exec serve its roles that have a Spec or a command. A node in
// this process serves the others, and owns the pipeline.
type clusterRun struct {
	pipeline topology.Pipeline // has a name from runName
	shipment *node.Shipment    // what its roles need on the other nodes
	spreads  []*tap.Spread     // of its taps
	config   node.Config       // of the node here: its roles, memory, log and listeners
	hasty    bool              // a part of the result is of no use, so an interrupt does not wait for the records in flight
	sumsUp   bool              // the verb writes a summary, which names the sick nodes
	watchdog *watchdog         // makes the run hasty at its timeout; may be nil

	// fit may change or refuse the pipeline before it is applied; nil: it stays as it is.
	fit func(*topology.Pipeline, api.Status) error
	// look gets each status that has the pipeline. It may be nil.
	look func(api.Status)

	node    *node.Node
	cluster *cluster
	applied bool // the log may have the pipeline
	hitch   hitch
}

// run runs the pipeline until it has finished or failed, or ctx is done. The cause io.EOF says that all results are there. It removes
// the pipeline, and returns with nothing running.
func (c *cluster) run(ctx context.Context, r *clusterRun) (err error) {
	if r.node, err = c.node(r.pipeline.Name, r.config); err != nil {
		return err
	}
	defer r.node.Offer(r.shipment)()
	r.hitch.say = c.say
	running, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(nil)
	alive, ended := context.WithCancel(context.WithoutCancel(ctx))
	defer ended()
	r.cluster, r.hitch.ownHosts = c, c.hosts != nil
	ran := make(chan error, 1)                          // length 1: Run may end before we look
	go func() { ran <- r.node.Run(running); ended() }() // ended by stop
	if err = r.begin(ctx, alive); err == nil {
		err = r.follow(ctx, alive)
	}
	if alive.Err() != nil {
		return cmp.Or(<-ran, fmt.Errorf("node %s was drained before its pipeline had finished", r.pipeline.Name))
	}
	if r.hostsLost() != nil || !r.remove(alive, err == nil || errors.Is(err, io.EOF)) {
		stop(node.ErrKilled) // it would wait for nodes that do not answer
	}
	stop(nil)
	return cmp.Or(err, <-ran)
}

// begin waits until the node is admitted, and applies the pipeline. alive ends with the node.
func (r *clusterRun) begin(ctx, alive context.Context) error {
	self := r.node.ID()
	for began := time.Now(); ; {
		v := r.node.View()
		if slices.Contains(v.Roster, self) { // such a roster has all nodes that came before this one
			break
		}
		if v.Leader != "" && !v.Quorum && time.Since(began) > joinWait {
			return exit.Errorf(exit.Busy, "there is no leader: weir status on a node of the cluster names the voters that are away")
		}
		if err := cmp.Or(wait.Sleep(ctx, admitEvery), alive.Err()); err != nil {
			return err
		}
	}
	if err := r.awaitHosts(ctx); err != nil {
		return err
	}
	st, err := r.node.Status(alive)
	if err == nil {
		err = checkServed(r.pipeline, st)
	}
	if err == nil && r.fit != nil {
		err = r.fit(&r.pipeline, st)
	}
	if err != nil {
		return err
	}
	if st.Rules > 0 {
		r.pipeline.Owner = self
	} else if r.pipeline.Ships() {
		return errOldCluster
	}
	r.spread(st)
	r.applied = true
	for began := time.Now(); ; { // The cluster may be between two leaders.
		_, err = r.node.Apply(alive, api.Revision{Pipeline: r.pipeline})
		refusal, refused := errors.AsType[*api.Error](err)
		leaderless := refused && refusal.Status == api.Unavailable.Status && refusal.Exit == api.Unavailable.Exit
		if !leaderless || time.Since(began) > joinWait || wait.Sleep(ctx, applyEvery) != nil {
			return err
		}
	}
}

// follow watches the pipeline to its end.
func (r *clusterRun) follow(ctx, alive context.Context) error {
	var stopped error // why the taps were stopped
	if !r.sumsUp {
		defer r.saySick(alive)
	}
	warned := warnings{run: r, had: make(map[topology.NodeID]int)}
	defer warned.fetch(alive, true)
	for began, done := time.Now(), ctx.Done(); ; {
		st, err := r.node.Status(alive)
		if err != nil {
			return err
		}
		warned.see(alive, st)
		p := pipelineOf(st, r.pipeline.Name)
		if p.State == "" {
			return cmp.Or(stopped, fmt.Errorf("pipeline %s was removed, by hand or since this command was suspended or cut off: run this again", p.Name))
		}
		r.spread(st)
		if r.look != nil {
			r.look(onlyPipeline(st, p.Name, p.Name))
		}
		switch {
		case r.shipment.Err() != nil:
			return exit.With(exit.Config, r.shipment.Err())
		case p.State == "finished":
			return stopped
		case p.State == "failed":
			return &node.FailedError{Pipeline: p}
		case r.hostsLost() != nil:
			return cmp.Or(context.Cause(ctx), r.hostsLost())
		case stopped != nil && checkServed(r.pipeline, st) != nil: // what is in flight cannot be finished
			return stopped
		}
		if err := r.hitch.check(r.pipeline, st, time.Now()); err != nil {
			return cmp.Or(stopped, err)
		}
		select {
		case <-time.After(surveyPause(time.Since(began), len(st.Nodes))):
		case <-done:
			if stopped, done = context.Cause(ctx), nil; r.hasty || r.watchdog.fired() || !st.Quorum {
				return stopped
			}
			if _, err := r.node.Remove(alive, api.Remove{Name: p.Name}); err != nil {
				return stopped
			}
		}
	}
}

// surveyPause is the pause between two statuses. It delays the end of a run by a small part of its length.
func surveyPause(ran time.Duration, nodes int) time.Duration {
	return min(ran/8+time.Duration(nodes)*surveyEach, time.Duration(nodes)*surveyEachMax)
}

// spread tells the taps how many processes the role has that has most. A node counts before it has started the role.
func (r *clusterRun) spread(st api.Status) {
	workers := 0
	for _, role := range r.pipeline.Roles {
		if !travels(role) || role.Kind == topology.KindWhole {
			continue
		}
		nodes, started, handlers := len(serving(role, st)), 0, 0
		for _, on := range st.Roles {
			if on.Pipeline == r.pipeline.Name && on.Role == role.Name && on.Handlers > 0 {
				started, handlers = started+1, handlers+on.Handlers
			}
		}
		if started == 0 {
			started, handlers = 1, platform.CPUs()
		}
		workers = max(workers, nodes*handlers/started)
	}
	for _, s := range r.spreads {
		s.SetWorkers(workers)
	}
}

// remove takes the pipeline out of the cluster, and first stops its programs unless they are done. It reports whether that has worked.
func (r *clusterRun) remove(ctx context.Context, done bool) bool {
	if quorum := r.node.View().Quorum; !quorum || !r.applied {
		return quorum
	}
	ctx, cancel := context.WithTimeout(ctx, removeWait)
	defer cancel()
	return r.node.Dismiss(ctx, r.pipeline.Name, !done) == nil
}

// onlyPipeline returns what a status says of one pipeline, under another name. The verbs do not know the name of a run.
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
