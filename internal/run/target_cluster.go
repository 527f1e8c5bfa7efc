package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/platform"
	"weir/internal/base/wait"
	"weir/internal/cluster/callerdir"
	"weir/internal/connector/text"
	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/internal/run/runmonitor"
	"weir/internal/run/ssh"
	"weir/internal/specfile"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

const (
	// joinTimeout is how long a run tries to reach its cluster. On a busy machine, a node needs several seconds to join.
	joinTimeout = 10 * time.Second
	// admissionPollInterval is how often a joining node checks whether the leader has added it to the roster. The check
	// causes no network traffic.
	admissionPollInterval = 5 * time.Millisecond
	// Each node of the cluster adds minPollDelayPerNode to the status poll interval at the start of a run, and at most
	// maxPollDelayPerNode later. Responding to a poll costs a node about a millisecond.
	minPollDelayPerNode, maxPollDelayPerNode = 2 * time.Millisecond, 20 * time.Millisecond
	// applyRetryInterval is how often a run resubmits its pipeline while there is no leader. That is several times per
	// election.
	applyRetryInterval = 100 * time.Millisecond
	// warningsPollInterval is how often a run fetches new warnings from the nodes.
	warningsPollInterval = 250 * time.Millisecond
	// removeTimeout is how long a run tries to remove its pipeline at the end. If that fails, the cluster removes the
	// pipeline when it sees that the run's node has left.
	removeTimeout = 10 * time.Second
	// failedRunCheckTimeout is how long a run that has failed waits for the nodes to search their working directories.
	failedRunCheckTimeout = 2 * time.Second
	// maxNamePrefixBytes is how much of a pipeline's name UniquePipelineName keeps. The random suffix needs the rest.
	maxNamePrefixBytes = 32
)

// UniquePipelineName returns the name of a pipeline with a random suffix, so that several runs of the same pipeline
// can share a cluster.
func UniquePipelineName(pipeline string) string {
	return string(node.NewID(pipeline[:min(len(pipeline), maxNamePrefixBytes)]))
}

// Cluster is the Target that runs a pipeline on other machines: on an existing cluster (--join), or on hosts that it
// starts through ssh (--on). A run has these steps:
//
//  1. A node in this process, called the caller, joins the cluster.
//  2. The caller applies the pipeline and becomes its owner, so the pipeline is removed if the caller leaves. Some roles
//     are remote: they are shipped to the nodes that were started with --allow-exec, and run there. The caller serves
//     all other roles.
//  3. The run polls the status until the pipeline ends, and then removes the pipeline.
//
// Each run needs a pipeline name of its own. A run without a data directory must get it from UniquePipelineName. If the
// caller has a data directory, whose path is node.Config.Caller.Path, the name comes from Caller.Pass. All runs from that
// directory share a base name, and each rerun adds a suffix, as in "etl~2". topology.FirstPass returns the base name.
//
// To end the run successfully once all results have arrived, cancel its context with the cause io.EOF.
type Cluster struct {
	Seeds  []string
	Secret []byte
	Hosts  *ssh.Fleet // the hosts started for --on; nil when joining an existing cluster
	// JoinWait is how long the run waits for the cluster and its leader, if that is longer than joinTimeout.
	JoinWait time.Duration
	// PollsHosts is set if the roles keep their warnings out of the hosts' logs, as those of `weir pipe` do.
	PollsHosts bool
	// Say is a callback that prints a notice for the user. The run continues afterwards.
	Say func(msg string)

	// OnUnhealthy is called once for each unhealthy node at the end of the run, and may be nil.
	OnUnhealthy func(api.SickNode)
	// Applying and Drained are callbacks, and may be nil. Applying is called just before the pipeline is applied, when no
	// role can have started. Drained is called if the run has drained, or halted its slow roles, after an interrupt.
	Applying, Drained func()
	// Fit is a callback that may adapt the pipeline to the cluster, or reject it, before it is applied. It may be nil.
	Fit func(*topology.Pipeline, api.Status) error

	// Shipment is the bundle of files that the roles need on the other nodes. Spreads holds block size limiters, each of
	// which adapts the block size of one tap to the number of workers. If Config.Plan is set, the run builds both from it,
	// so only code without a plan sets them.
	Shipment *node.Shipment
	Spreads  []*text.BlockSizeLimiter
}

// clusterRun holds the state of one run on a cluster.
type clusterRun struct {
	Cluster
	cfg            Config
	pipeline       topology.Pipeline
	node           *node.Node
	applyAttempted bool       // the pipeline may be in the Raft log, even if Apply has failed
	lastStatus     api.Status // zero until the first poll
	stopCause      error      // why the taps were stopped; nil until an interrupt
	// halted is set if a halt had completed before lastStatus was polled: slow roles have finished their calls, and the
	// only records left are those that they have not started.
	halted bool
	stalls stallDetector // reports a run that makes no progress, and ends it if the cause is permanent

	warningCounts    map[topology.NodeID]int // number of warnings fetched so far from each node
	warningsPolledAt time.Time
}

func (c Cluster) run(ctx context.Context, cfg Config) (err error) {
	c.JoinWait = max(c.JoinWait, joinTimeout)
	r := &clusterRun{Cluster: c, cfg: cfg, pipeline: cfg.Pipeline, warningCounts: make(map[topology.NodeID]int)}
	if cfg.Plan != nil {
		// Bundle the files that the remote roles need. Pack modifies the pipeline file, so it gets a copy.
		packed := cfg.Plan.File().Clone()
		packed.ShipCallerView()
		packed.Pipeline.Name = cmp.Or(cfg.Node.Caller.Pass, packed.Pipeline.Name)
		if r.Shipment, err = node.Pack((*specfile.File)(packed)); err != nil {
			return err
		}
		r.pipeline = packed.Pipeline
	}
	for _, warning := range r.Shipment.Warnings() {
		c.Say("warning: " + warning)
	}
	r.stalls = stallDetector{notify: c.Say, hosts: c.Hosts}
	nodeCfg := &cfg.Node
	nodeCfg.ID, nodeCfg.Tags = topology.NodeID(r.pipeline.Name), []string{topology.TagCaller}
	if nodeCfg.Caller.Path != "" {
		// The node's ID differs in each run. Its machine name is fixed, so that the taps' partitions have the same names in all
		// runs, and can resume from their positions.
		nodeCfg.ID, nodeCfg.Machine = node.NewID(topology.FirstPass(nodeCfg.Caller.Pass)), callerdir.NodeName
		nodeCfg.Tags = append(nodeCfg.Tags, topology.TagKeeps) // TagKeeps makes all nodes send the pipeline's dead letters to this one
	}
	nodeCfg.Listen, nodeCfg.Join, nodeCfg.JoinWait, nodeCfg.Secret = ":0", c.Seeds, c.JoinWait, c.Secret
	n, spreads, err := cfg.newNode(1)
	if err != nil {
		return err
	}
	r.node, r.Spreads = n, append(spreads, c.Spreads...)
	// Offer starts to serve the bundle to the other nodes. It returns a function that stops serving, which is deferred.
	defer r.node.Offer(r.Shipment)()
	runCtx, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(nil)
	nodeCtx, markNodeExited := context.WithCancel(context.WithoutCancel(ctx))
	defer markNodeExited()
	runErr := make(chan error, 1)                                  // buffered, because Run may return before anyone receives
	go func() { runErr <- r.node.Run(runCtx); markNodeExited() }() // exits when runCtx is canceled
	if err = r.joinAndApply(ctx, nodeCtx); err == nil {
		err = r.monitor(ctx, nodeCtx)
	}
	if nodeCtx.Err() != nil {
		return cmp.Or(<-runErr, fmt.Errorf("node %s was drained before its pipeline had finished", r.pipeline.Name))
	}
	if r.hostsErr() != nil || !r.removePipeline(nodeCtx, err == nil || errors.Is(err, io.EOF)) {
		stop(node.ErrKilled) // A graceful stop would wait for unresponsive nodes.
	}
	stop(nil)
	return cmp.Or(err, <-runErr)
}

// joinAndApply waits until the local node is admitted to the cluster, and then applies the pipeline. nodeCtx is
// canceled when the local node exits.
func (r *clusterRun) joinAndApply(ctx, nodeCtx context.Context) error {
	self := r.node.ID()
	for start, reportsWait := time.Now(), r.JoinWait > joinTimeout; ; {
		v := r.node.View()
		// Once the roster has this node, it also has all nodes that joined earlier, so the checks below see them.
		if slices.Contains(v.Roster, self) {
			break
		}
		if v.Leader != "" && !v.Quorum && time.Since(start) > r.JoinWait {
			return exitcode.Errorf(exitcode.Busy, "there is no leader: weir status on a node of the cluster names the voters that are unreachable")
		}
		if reportsWait && time.Since(start) > joinTimeout {
			reportsWait = false
			r.Say(fmt.Sprintf("no cluster with a leader responds at %s yet: waiting until the --timeout", strings.Join(r.Seeds, ", ")))
		}
		if err := cmp.Or(wait.Sleep(ctx, admissionPollInterval), nodeCtx.Err()); err != nil {
			return err
		}
	}
	if err := r.awaitHosts(ctx); err != nil {
		return err
	}
	st, err := r.node.Status(nodeCtx)
	if err == nil {
		err = r.removeLeftoverPipelines(nodeCtx, st)
	}
	if err == nil {
		err = checkRolesHaveNodes(r.pipeline, st)
	}
	if err == nil && r.Fit != nil {
		err = r.Fit(&r.pipeline, st)
	}
	if err != nil {
		return err
	}
	plan.CapNodeCounts(&r.pipeline, func(role topology.Role) int { return len(EligibleNodes(role, st)) })
	r.pipeline.Owner = self
	r.updateWorkerCount(st)
	r.applyAttempted = true
	if r.Applying != nil {
		r.Applying()
	}
	for start := time.Now(); ; { // Retry, because an election may be in progress.
		_, err = r.node.Apply(nodeCtx, api.Revision{Pipeline: r.pipeline})
		apiErr, rejected := errors.AsType[*api.Error](err)
		leaderless := rejected && apiErr.Status == api.Unavailable.Status && apiErr.Exit == api.Unavailable.Exit
		if !leaderless || time.Since(start) > r.JoinWait || wait.Sleep(ctx, applyRetryInterval) != nil {
			return err
		}
	}
}

// removeLeftoverPipelines removes the pipelines that earlier runs from the same data directory have left in the cluster.
// The cluster would remove them too, but only after waiting a while for their owners.
func (r *clusterRun) removeLeftoverPipelines(ctx context.Context, st api.Status) error {
	ctx, cancel := context.WithTimeout(ctx, removeTimeout)
	defer cancel()
	for _, p := range st.Pipelines {
		if r.cfg.Node.Caller.Path == "" || topology.FirstPass(p.Name) != topology.FirstPass(r.pipeline.Name) {
			continue
		}
		// Dismiss removes the pipeline, and true makes it abort the pipeline's programs first.
		if r.node.Dismiss(ctx, p.Name, true) != nil {
			return exitcode.Errorf(exitcode.Busy, "the cluster has not removed pipeline %s of an earlier run: weir status there shows why", p.Name)
		}
	}
	return nil
}

// awaitHosts waits until enough of the ssh hosts have joined the cluster, and adapts the pipeline to them. It clears
// each role's Needs, the tags that a node must have to run the role, because a local run ignores them too. A whole-input
// role cannot add nodes later, so awaitHosts waits a while for as many nodes as the role is configured with, and then
// continues with fewer.
func (r *clusterRun) awaitHosts(ctx context.Context) error {
	if r.Hosts == nil {
		return nil
	}
	// A faulty host is recognized by comparing it with others. If the run started with that host alone, its errors would
	// look like those of a broken program and end the run. So give a majority of the hosts some time to join.
	want := r.Hosts.Size()/2 + 1
	for _, role := range r.pipeline.Roles {
		if isRemoteRole(role) && role.Kind == topology.KindWhole {
			want = max(want, role.Nodes)
		}
	}
	for {
		ids, moreMayJoin := r.Hosts.Nodes()
		roster := r.node.View().Roster
		allAdmitted := !slices.ContainsFunc(ids, func(id topology.NodeID) bool { return !slices.Contains(roster, id) })
		if allAdmitted && (len(ids) >= want || len(ids) > 0 && !moreMayJoin) {
			r.pipeline.Roles = slices.Clone(r.pipeline.Roles)
			for i, role := range r.pipeline.Roles {
				r.pipeline.Roles[i].Needs, r.pipeline.Roles[i].Nodes = nil, min(role.Nodes, len(ids))
			}
			return nil
		}
		if err := wait.Sleep(ctx, admissionPollInterval); err != nil {
			return err
		}
		if err := r.Hosts.Err(); err != nil {
			return err
		}
	}
}

// hostsErr returns an error if the run uses --on and has lost all of its hosts.
func (r *clusterRun) hostsErr() error {
	if r.Hosts == nil {
		return nil
	}
	return r.Hosts.Err()
}

// monitor polls the status until the pipeline ends. The poll interval grows with the age of the run, so that the end
// is noticed after a small fraction of the run's duration.
func (r *clusterRun) monitor(ctx, nodeCtx context.Context) (err error) {
	defer r.reportUnhealthyNodes(nodeCtx)
	defer r.logWarnings(nodeCtx, true) // true marks the final call
	defer func() { err = r.checkWorkDirs(nodeCtx, err) }()
	var haltWG sync.WaitGroup
	defer haltWG.Wait()
	haltCtx, stop := context.WithCancel(nodeCtx)
	defer stop()
	var halted atomic.Bool
	err = watchPipeline(ctx, runmonitor.StatusSource{
		Status: func(context.Context) (api.Status, error) {
			r.halted = halted.Load()
			return r.node.Status(nodeCtx)
		},
		// The delay between two polls grows with the age of the run and with the size of the cluster.
		Pause: func(elapsed time.Duration) time.Duration {
			nodes := time.Duration(max(len(r.lastStatus.Nodes), 1))
			return min(elapsed/8+nodes*minPollDelayPerNode, nodes*maxPollDelayPerNode)
		},
		Ready: true, // The node is already up, so the first poll needs no delay.
		Ended: nodeCtx.Done(),
		Audit: r.node.Audit,
		// Drain is called after an interrupt. It starts to drain the pipeline, or returns false to abort the run.
		Drain: func() bool {
			r.stopCause = context.Cause(ctx)
			// Without a data directory, no later run can use the work that a drain would finish.
			abandoned := errors.Is(r.stopCause, ErrTimedOut) && r.cfg.Node.Caller.Path == ""
			// Abort instead of draining if there is no leader, or if cfg.Hasty asks that an interrupt abort the run.
			if r.cfg.Hasty || abandoned || !r.lastStatus.Quorum {
				return false
			}
			// Removing the pipeline stops its taps and drains it. Meanwhile, halt its slow roles, so that the run need not wait for
			// the records that they have not started. The goroutine exits when monitor returns, if not earlier.
			haltWG.Go(func() { halted.Store(r.node.Halt(haltCtx, r.pipeline.Name) == nil) })
			_, err := r.node.Remove(nodeCtx, api.Remove{Name: r.pipeline.Name})
			return err == nil
		},
	}, r.pipeline.Name, func(st api.Status) error { return r.checkStatus(ctx, nodeCtx, st) })
	if err == nil || errors.Is(err, runmonitor.ErrStoppedEarly) {
		return r.stopCause
	}
	return err
}

// checkStatus handles one polled status. It returns an error if the pipeline cannot run to completion.
func (r *clusterRun) checkStatus(ctx, nodeCtx context.Context, st api.Status) error {
	r.lastStatus = st
	if time.Since(r.warningsPolledAt) >= warningsPollInterval {
		r.logWarnings(nodeCtx, false)
	}
	p := runmonitor.PipelineOf(st, r.pipeline.Name)
	if p.State == "" {
		if r.stopCause != nil && r.Drained != nil {
			r.Drained()
		}
		return cmp.Or(r.stopCause, fmt.Errorf("pipeline %s was removed, manually or because this command was suspended or disconnected: run this again", p.Name))
	}
	r.updateWorkerCount(st)
	// cfg.Look is a callback that inspects each status, and may end the run by returning an error.
	switch err := r.cfg.Look(st); {
	case r.Shipment.Err() != nil:
		return exitcode.Wrap(exitcode.Config, r.Shipment.Err())
	case err != nil, runmonitor.IsTerminal(p):
		return err
	case r.halted:
		if r.Drained != nil {
			r.Drained()
		}
		return r.stopCause
	case r.hostsErr() != nil:
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return r.hostsErr()
	case r.stopCause != nil && checkRolesHaveNodes(r.pipeline, st) != nil: // No node is left to finish the records in flight.
		return r.stopCause
	}
	if err := r.stalls.check(r.pipeline, st, time.Now()); err != nil {
		return cmp.Or(r.stopCause, err)
	}
	return nil
}

// checkWorkDirs returns the result of a run that has ended with runErr. A run that would succeed fails if its programs
// have left files in their working directories. Any other run only prints that.
func (r *clusterRun) checkWorkDirs(ctx context.Context, runErr error) error {
	var ids []topology.NodeID
	for _, n := range EligibleNodes(topology.Role{}, r.lastStatus) {
		if n.State == "alive" {
			ids = append(ids, topology.NodeID(n.ID))
		}
	}
	hasSucceeded := runErr == nil || errors.Is(runErr, io.EOF)
	if !hasSucceeded { // A node that has hung must not delay the error.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, failedRunCheckTimeout)
		defer cancel()
	}
	switch err := r.node.CheckWorkDirs(ctx, r.pipeline.Name, ids); {
	case err != nil && hasSucceeded:
		return err
	case err != nil:
		r.Say("warning: " + err.Error())
	}
	return runErr
}

// logWarnings fetches and logs the warnings that the nodes have newly recorded for this run, such as the stderr of its
// programs. Only the final call waits for nodes that may be dead. Without PollsHosts, it does nothing if the nodes are
// ssh hosts, because their whole log arrives through ssh.
func (r *clusterRun) logWarnings(ctx context.Context, final bool) {
	if r.Hosts != nil && !r.PollsHosts || r.pipeline.Owner == "" {
		return
	}
	var ids []topology.NodeID
	for _, n := range EligibleNodes(topology.Role{}, r.lastStatus) {
		if final || n.State == "alive" {
			ids = append(ids, topology.NodeID(n.ID))
		}
	}
	r.node.LogWarnings(ctx, r.pipeline.Name, ids, r.warningCounts)
	r.warningsPolledAt = time.Now()
}

// reportUnhealthyNodes calls r.OnUnhealthy for each node that was unhealthy.
func (r *clusterRun) reportUnhealthyNodes(ctx context.Context) {
	if r.OnUnhealthy == nil {
		return
	}
	// The reports that the other nodes have already sent are sufficient. With a canceled context, Status uses those and
	// waits for no new ones.
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	st, _ := r.node.Status(ctx) // The only possible error is that of ctx.
	for _, n := range runmonitor.PipelineOf(st, r.pipeline.Name).Unhealthy {
		r.OnUnhealthy(n)
	}
}

// updateWorkerCount finds the remote role with the most worker processes, and passes their number to the taps, which
// size their blocks by it. Nodes that have not started the role yet are included in the estimate.
func (r *clusterRun) updateWorkerCount(st api.Status) {
	workers := 0
	for _, role := range r.pipeline.Roles {
		if !isRemoteRole(role) || role.Kind == topology.KindWhole {
			continue
		}
		nodes, started, handlers := len(EligibleNodes(role, st)), 0, 0
		for _, instance := range st.Roles {
			if instance.Pipeline == r.pipeline.Name && instance.Role == role.Name && instance.Handlers > 0 {
				started, handlers = started+1, handlers+instance.Handlers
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

// removePipeline removes the pipeline from the cluster, and reports whether it succeeded. Unless finished is set, the
// pipeline's programs are aborted first.
func (r *clusterRun) removePipeline(ctx context.Context, finished bool) bool {
	if quorum := r.node.View().Quorum; !quorum || !r.applyAttempted {
		return quorum
	}
	ctx, cancel := context.WithTimeout(ctx, removeTimeout)
	defer cancel()
	return r.node.Dismiss(ctx, r.pipeline.Name, !finished) == nil
}
