package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/platform"
	"weir/internal/base/wait"
	"weir/internal/callerdir"
	"weir/internal/exitcode"
	"weir/internal/plan"
	"weir/internal/run/ssh"
	"weir/internal/runmonitor"
	"weir/node"
	"weir/node/api"
	"weir/node/spec"
	"weir/node/tap"
	"weir/topology"
)

const (
	// joinWait is how long a run looks for its cluster. On a busy machine a node needs some seconds to join.
	joinWait = 10 * time.Second
	// admitEvery is how often a node that joins is asked whether it is admitted. That costs no traffic.
	admitEvery = 5 * time.Millisecond
	// surveyEach is what each node adds to the pause between two statuses, at the start of a run and at most. An answer costs a node
	// about a millisecond.
	surveyEach, surveyEachMax = 2 * time.Millisecond, 20 * time.Millisecond
	// applyEvery is how often a run offers its pipeline while nobody leads: several times in an election.
	applyEvery = 100 * time.Millisecond
	// warningsEvery is how often the nodes are asked for warnings while a run lasts.
	warningsEvery = 250 * time.Millisecond
	// removeWait is how long the end of a run tries to remove its pipeline. After that the cluster does, since the owner is gone.
	removeWait = 10 * time.Second
	// nameBytesMax is the most bytes of a pipeline's name that go into the name of a run. The random part needs the rest.
	nameBytesMax = 32
)

// errOldCluster refuses a run whose roles or files must travel.
var errOldCluster = errors.New("the cluster has nodes of a release that takes no programs from others: upgrade all nodes first")

// UniquePipelineName returns a name for one run of a pipeline on a cluster, which may have several.
func UniquePipelineName(pipeline string) string {
	return string(node.NewID(pipeline[:min(len(pipeline), nameBytesMax)]))
}

// Cluster is a cluster of other machines. Its nodes with --allow-exec serve the roles that have a Spec or a command. A node in this
// process serves the others, and owns the pipeline, whose name must come from Name. The run removes the pipeline at its end.
// With a Caller in the node's config, the pipeline gets the name of its Pass instead.
// An interrupt with the cause io.EOF says that all results are there.
type Cluster struct {
	Seeds  []string
	Secret []byte
	Hosts  *ssh.Fleet            // The hosts of --on, or nil if the cluster is not ours.
	Say    func(sentence string) // It tells the user something that does not end the run.

	// Sick is told at the end of each node that was sick. It may be nil.
	Sick func(api.SickNode)
	// Applying is called before any role may start, and Drained if the run has drained or halted after an interrupt. Both may be nil.
	Applying, Drained func()
	// Fit may change or refuse the pipeline before it is applied. It may be nil.
	Fit func(*topology.Pipeline, api.Status) error

	// A run without a plan brings what its roles need on the other nodes, and the spreads of its taps.
	Shipment *node.Shipment
	Spreads  []*tap.Spread
}

// clusterRun is one run on a cluster.
type clusterRun struct {
	Cluster
	cfg      Config
	pipeline topology.Pipeline
	node     *node.Node
	applied  bool       // The log may have the pipeline.
	last     api.Status // It is the zero value until the watch has begun.
	stopped  error      // It says why the taps were stopped.
	halted   bool       // Before the last status, nothing was left but what slow roles have not begun.
	hitch    hitch

	warnings map[topology.NodeID]int // It counts those that each node has given.
	warnedAt time.Time
}

func (at Cluster) run(ctx context.Context, cfg Config) (err error) {
	r := &clusterRun{Cluster: at, cfg: cfg, pipeline: cfg.Pipeline, warnings: make(map[topology.NodeID]int)}
	if cfg.Plan != nil {
		packed := cfg.Plan.File().Clone()
		packed.Pipeline.Name = cmp.Or(cfg.Node.Caller.Pass, packed.Pipeline.Name)
		if r.Shipment, err = node.Pack((*spec.File)(packed)); err != nil {
			return err
		}
		r.pipeline = packed.Pipeline
	}
	r.hitch = hitch{say: at.Say, ownHosts: at.Hosts != nil}
	own := &cfg.Node
	own.ID, own.Tags = topology.NodeID(r.pipeline.Name), []string{topology.TagCaller}
	if own.Caller.Path != "" {
		own.ID, own.Machine = node.NewID(topology.FirstPass(own.Caller.Pass)), callerdir.NodeName
		own.Tags = append(own.Tags, topology.TagKeeps)
	}
	own.Listen, own.Join, own.JoinWait, own.Secret = ":0", at.Seeds, joinWait, at.Secret
	n, spreads, err := cfg.newNode(1)
	if err != nil {
		return err
	}
	r.node, r.Spreads = n, append(spreads, at.Spreads...)
	defer r.node.Offer(r.Shipment)()
	running, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(nil)
	alive, ended := context.WithCancel(context.WithoutCancel(ctx))
	defer ended()
	ran := make(chan error, 1)                          // length 1: Run may end before we look
	go func() { ran <- r.node.Run(running); ended() }() // ended by stop
	if err = r.begin(ctx, alive); err == nil {
		err = r.watch(ctx, alive)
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
			return exitcode.Errorf(exitcode.Busy, "there is no leader: weir status on a node of the cluster names the voters that are away")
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
		err = r.removeEarlier(alive, st)
	}
	if err == nil {
		err = checkServed(r.pipeline, st)
	}
	if err == nil && r.Fit != nil {
		err = r.Fit(&r.pipeline, st)
	}
	if err != nil {
		return err
	}
	plan.CapNodeCounts(&r.pipeline, func(role topology.Role) int { return len(EligibleNodes(role, st)) })
	if st.Rules > 0 {
		r.pipeline.Owner = self
	} else if r.pipeline.Ships() {
		return errOldCluster
	}
	r.spread(st)
	r.applied = true
	if r.Applying != nil {
		r.Applying()
	}
	for began := time.Now(); ; { // The cluster may be between two leaders.
		_, err = r.node.Apply(alive, api.Revision{Pipeline: r.pipeline})
		refusal, refused := errors.AsType[*api.Error](err)
		leaderless := refused && refusal.Status == api.Unavailable.Status && refusal.Exit == api.Unavailable.Exit
		if !leaderless || time.Since(began) > joinWait || wait.Sleep(ctx, applyEvery) != nil {
			return err
		}
	}
}

// removeEarlier ends the passes that earlier callers of the same data directory have left. The cluster would wait a while for these.
func (r *clusterRun) removeEarlier(ctx context.Context, st api.Status) error {
	ctx, cancel := context.WithTimeout(ctx, removeWait)
	defer cancel()
	for _, p := range st.Pipelines {
		if r.cfg.Node.Caller.Path == "" || topology.FirstPass(p.Name) != topology.FirstPass(r.pipeline.Name) {
			continue
		}
		if r.node.Dismiss(ctx, p.Name, true) != nil {
			return exitcode.Errorf(exitcode.Busy, "the cluster has not removed pipeline %s of an earlier run: weir status there says why", p.Name)
		}
	}
	return nil
}

// awaitHosts waits until a host of --on is in the cluster, and fits the pipeline to the hosts. They stand for machines with every
// tag, as this one does in a local run. A role that reads its whole input cannot take in nodes later, so it waits a while for all that
// it asks for, and then does with fewer.
func (r *clusterRun) awaitHosts(ctx context.Context) error {
	if r.Hosts == nil {
		return nil
	}
	// A broken host that works alone looks like a broken program, and ends the run. So most hosts get a while to come.
	want := r.Hosts.Size()/2 + 1
	for _, role := range r.pipeline.Roles {
		if travels(role) && role.Kind == topology.KindWhole {
			want = max(want, role.Nodes)
		}
	}
	for {
		ids, more := r.Hosts.Nodes()
		roster := r.node.View().Roster
		known := !slices.ContainsFunc(ids, func(id topology.NodeID) bool { return !slices.Contains(roster, id) })
		if known && (len(ids) >= want || len(ids) > 0 && !more) {
			r.pipeline.Roles = slices.Clone(r.pipeline.Roles)
			for i, role := range r.pipeline.Roles {
				r.pipeline.Roles[i].Needs, r.pipeline.Roles[i].Nodes = nil, min(role.Nodes, len(ids))
			}
			return nil
		}
		if err := cmp.Or(wait.Sleep(ctx, admitEvery), r.Hosts.Err()); err != nil {
			return err
		}
	}
}

// hostsLost returns an error if the run has hosts of --on, and none is left.
func (r *clusterRun) hostsLost() error {
	if r.Hosts == nil {
		return nil
	}
	return r.Hosts.Err()
}

// watch watches the pipeline to its end. The pause between two statuses delays that by a small part of the run's length.
func (r *clusterRun) watch(ctx, alive context.Context) error {
	defer r.tellSick(alive)
	defer r.logWarnings(alive, true)
	var halt sync.WaitGroup
	defer halt.Wait()
	halting, stop := context.WithCancel(alive)
	defer stop()
	var halted atomic.Bool
	err := watch(ctx, runmonitor.StatusSource{
		Status: func(context.Context) (api.Status, error) {
			r.halted = halted.Load()
			return r.node.Status(alive)
		},
		Pause: func(ran time.Duration) time.Duration {
			nodes := time.Duration(max(len(r.last.Nodes), 1))
			return min(ran/8+nodes*surveyEach, nodes*surveyEachMax)
		},
		Ready: true,
		Ended: alive.Done(),
		Drain: func() bool {
			r.stopped = context.Cause(ctx)
			abandoned := errors.Is(r.stopped, ErrTimedOut) && r.cfg.Node.Caller.Path == "" // No later run has a use for its work.
			if r.cfg.Hasty || abandoned || !r.last.Quorum {
				return false
			}
			halt.Go(func() { halted.Store(r.node.Halt(halting, r.pipeline.Name) == nil) }) // It is ended by stop.
			_, err := r.node.Remove(alive, api.Remove{Name: r.pipeline.Name})
			return err == nil
		},
	}, r.pipeline.Name, func(st api.Status) error { return r.look(ctx, alive, st) })
	if err == nil || errors.Is(err, runmonitor.ErrStoppedEarly) {
		return r.stopped
	}
	return err
}

// look returns an error if the pipeline cannot come to its end.
func (r *clusterRun) look(ctx, alive context.Context, st api.Status) error {
	r.last = st
	if time.Since(r.warnedAt) >= warningsEvery {
		r.logWarnings(alive, false)
	}
	p := runmonitor.PipelineOf(st, r.pipeline.Name)
	if p.State == "" {
		if r.stopped != nil && r.Drained != nil {
			r.Drained()
		}
		return cmp.Or(r.stopped, fmt.Errorf("pipeline %s was removed, by hand or since this command was suspended or cut off: run this again", p.Name))
	}
	r.spread(st)
	switch err := r.cfg.Look(st); {
	case r.Shipment.Err() != nil:
		return exitcode.Wrap(exitcode.Config, r.Shipment.Err())
	case err != nil, runmonitor.IsTerminal(p):
		return err
	case r.halted:
		if r.Drained != nil {
			r.Drained()
		}
		return r.stopped
	case r.hostsLost() != nil:
		return cmp.Or(context.Cause(ctx), r.hostsLost())
	case r.stopped != nil && checkServed(r.pipeline, st) != nil: // what is in flight cannot be finished
		return r.stopped
	}
	if err := r.hitch.check(r.pipeline, st, time.Now()); err != nil {
		return cmp.Or(r.stopped, err)
	}
	return nil
}

// logWarnings logs what the nodes have newly logged for the run, such as the stderr of its programs. Only the last call waits for a node
// that may be dead. The warnings of the hosts of --on come through ssh, with the rest of their logs.
func (r *clusterRun) logWarnings(ctx context.Context, last bool) {
	if r.Hosts != nil || r.pipeline.Owner == "" {
		return
	}
	var ids []topology.NodeID
	for _, n := range EligibleNodes(topology.Role{}, r.last) {
		if last || n.State == "alive" {
			ids = append(ids, topology.NodeID(n.ID))
		}
	}
	r.node.LogWarnings(ctx, r.pipeline.Name, ids, r.warnings)
	r.warnedAt = time.Now()
}

// tellSick names the nodes that were sick. It waits for no other node, since their last reports will do.
func (r *clusterRun) tellSick(ctx context.Context) {
	if r.Sick == nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	st, _ := r.node.Status(ctx) // The only error is that of ctx.
	for _, n := range runmonitor.PipelineOf(st, r.pipeline.Name).Sick {
		r.Sick(n)
	}
}

// spread tells the taps how many processes the role has that has most. A node counts before it has started the role.
func (r *clusterRun) spread(st api.Status) {
	workers := 0
	for _, role := range r.pipeline.Roles {
		if !travels(role) || role.Kind == topology.KindWhole {
			continue
		}
		nodes, started, handlers := len(EligibleNodes(role, st)), 0, 0
		for _, on := range st.Roles {
			if on.Pipeline == r.pipeline.Name && on.Role == role.Name && on.Handlers > 0 {
				started, handlers = started+1, handlers+on.Handlers
			}
		}
		if started == 0 {
			started, handlers = 1, platform.AvailableCPUs()
		}
		workers = max(workers, nodes*handlers/started)
	}
	for _, s := range r.Spreads {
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
