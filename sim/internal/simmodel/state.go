package simmodel

import (
	"context"
	"slices"

	clusterstate "weir/consensus/state"
	"weir/internal/plan"
	"weir/internal/state"
	"weir/internal/state/operator"
	"weir/internal/state/shardhost"
	keyed "weir/internal/state/store"
	"weir/stream"
	"weir/topology"
)

// This file covers stateful roles in the simulator. It records their input, and explains why their output may differ
// from that of the reference run, which has no faults.
//
// The simulator compares the two runs separately for each source record at each role, or in that role's dead letters
// (d.dead). Each mismatch is a difference d, in which d.Lost counts the missing lines. A difference is a violation unless
// a differenceCause allows it. A cause is a setting of the pipeline that, together with the run's faults, makes certain
// differences legitimate. Its Finding has a text and a remedy for the user, which are shown if the cause is marked as
// reported. A cause also says whether it can lose data (Loses), and whether it can keep the pipeline from finishing
// (mayBlock).
//
// Run.endState describes the cluster at the end of the run. Its field Stuck says why the pipeline did not finish, if it
// did not. The methods of Run in this file require Run.mu to be held.

// HasState reports whether a role is a whole-input role, an aggregate, or another stateful step.
func (p *Pipeline) HasState(role string) bool { return p.plan.Kind(p.plan.StateOwner(role)).HasState() }

// Copied reports whether the state of a role is replicated when a second node serves the role.
func (p *Pipeline) Copied(role string) bool { return p.plan.IsReplicated(role) }

// Portable reports whether a node on another machine can take over the work of a role.
func (p *Pipeline) Portable(role string) bool {
	if r := p.File.Roles[role]; r.Tap != nil {
		// Another node can take over a tap if all nodes see its input (Shared), or if its clients resend unacked input to any
		// node.
		return r.Shared || recoveryModeOf(r.Tap) == recoverByRetry
	}
	return !p.HasState(role) || p.Copied(role)
}

// observeShards wraps the function that opens a role's shards, so that the Run records the input of each shard. An open
// shard consists of a sink, which takes the role's input, and a tap, which reads the role's output.
func (ri roleInstance) observeShards(open shardhost.Open) shardhost.Open {
	return func(st keyed.Store, shard shardhost.Shard) (stream.SpoolTap, stream.Sink, error) {
		tap, sink, err := open(st, shard)
		if err != nil {
			return nil, nil, err
		}
		ri.run.mu.Lock()
		defer ri.run.mu.Unlock()
		ri.node.ownedShard[ri.role] = true
		input := &observedInput{Sink: sink, roleInstance: ri}
		if ri.run.pipeline.plan.Kind(ri.role) != plan.KindOperator {
			return tap, input, nil
		}
		// An operator is a stateful step such as dedupe. Its sink has the extra methods of StepSink, which the wrapper must
		// still expose.
		return tap, struct {
			stream.Sink
			state.StepSink
		}{input, sink.(state.StepSink)}, nil
	}
}

// passThroughStep is a stub for a stateful step, which emits its input unchanged. It is used when the input does not
// have the fields that the real step reads.
type passThroughStep struct{}

func openPassThroughShard(st keyed.Store, shard shardhost.Shard) (stream.SpoolTap, stream.Sink, error) {
	// Kept is a function that tells the operator whether the shard's store is durable.
	return operator.New(st, passThroughStep{}, operator.Config{Role: shard.Role, Kept: shard.Kept, HasEdge: func(string) bool { return false }})
}

func (passThroughStep) Apply(_ context.Context, tx *operator.Tx, records []stream.Record) error {
	for i := range records {
		tx.Emit(stream.Out{Body: records[i].Body})
	}
	return nil
}

func (passThroughStep) Advance(context.Context, *operator.Tx) (bool, error) { return false, nil }

// isRunning reports whether a node with that ID is up. A node keeps its ID across a restart if and only if it keeps its
// data directory.
func (r *Run) isRunning(id topology.NodeID) bool {
	return slices.ContainsFunc(r.incarnations, func(inc *incarnation) bool { return inc.id == id && !inc.stopped })
}

// stateLossCause allows differences downstream of a role if the only replica of some of its state was lost with a node.
// It returns nil if no state was lost.
func (r *Run) stateLossCause(role string) (c *differenceCause) {
	for _, inc := range r.incarnations {
		if r.isRunning(inc.id) || c != nil && c.Loses {
			continue
		}
		// The replica is lost if this node owned the shard and had created a store for it, and no backup is running.
		replicaLost := slices.ContainsFunc(r.endState.Shards, func(sh clusterstate.Shard) bool {
			return sh.Role == role && sh.Owner.Node == inc.id && sh.Owner.Store != 0 && !r.isRunning(sh.Backup.Node)
		})
		// The state is also lost if the only node has restarted without a data directory, and has thus started the cluster anew.
		clusterReset := inc.ownedShard[role] && r.endState.Anew
		// inc.heldInput has an entry for each whole-input role that had a spool on this node. The entry is true if the spool
		// still held input when the node stopped.
		spoolHadInput, hadSpool := inc.heldInput[role]
		if !replicaLost && !clusterReset && !hadSpool {
			continue
		}
		isDownstream := r.downstreamOfRole(role)
		c = r.describeStateLoss(inc, role)
		// Only output that is computed from the state may differ. Such output descends from no single source record, which
		// d.input, the number of the record's partition, shows by being 0.
		c.allows = func(d *difference) bool {
			// After the loss of a spool or of the entire cluster, any difference is possible. A shard that the Raft log still lists
			// is never restarted empty, however. The pipeline gets stuck instead, so lines may be missing, but none may be wrong.
			return d.input == 0 && isDownstream(d) && (hadSpool || clusterReset || d.Lost > 0 && r.endState.Stuck != "")
		}
		c.mayBlock = true
		c.Loses = spoolHadInput || !hadSpool
		c.reported = c.Loses
	}
	return c
}

// outdatedStateCause applies if the pipeline has failed because a cluster recovery has made an outdated replica of some
// state the current one. Otherwise it returns nil.
func (r *Run) outdatedStateCause() *differenceCause {
	finding := Finding{Text: "a recovery has lost the last move of a role's state", Remedy: "recover on the node with the newest log", Loses: true}
	// Suppose that the recovery has lost the log entry that moved a shard, so that the log names the previous owner again.
	// That node's replica is either outdated or, if the move was complete, deleted.
	switch {
	case r.endState.Rewound && r.endState.StateUnusable: // the recovery has rolled the log back to before a change of a shard
	case r.endState.Split && r.endState.StateUnusable: // split brain: voters have returned after the recovery, and extended their old log
		finding.Text = "after a recovery, the old log and the new one have both moved a role's state"
		finding.Remedy = "start the lost voters only where they reach the recovered node"
	default:
		return nil
	}
	afterState := func(d *difference) bool {
		return slices.ContainsFunc(r.pipeline.plan.Roles(), func(role string) bool { return r.pipeline.HasState(role) && r.downstreamOfRole(role)(d) })
	}
	return &differenceCause{
		Finding:  finding,
		allows:   func(d *difference) bool { return afterState(d) || d.Lost > 0 && !r.isAcked(d.sourceRecord) },
		reported: true,
		mayBlock: true,
	}
}

// describeStateLoss returns a cause that explains why the state of a role did not survive the incarnation inc.
func (r *Run) describeStateLoss(inc *incarnation, role string) *differenceCause {
	const inMemory = "loses its state when its node exits without a data directory"
	// orReplicate is a second remedy, which is to replicate the state. It uses the role's name in the pipeline file
	// (declaredName), since the plan may have generated the role.
	orReplicate := ", or " + r.pipeline.replicationRemedy(r.pipeline.declaredName(role))
	switch name := r.pipeline.declaredName(role); {
	case inc.durable && r.pipeline.Copied(name) && len(r.cfg.Nodes[name]) > 1: // durable means that the node has a data directory.
		return r.newRoleCause(role, "has lost the last copy of its state", "replace a lost node before the next one fails", nil)
	case inc.durable:
		return r.newRoleCause(role, "has its state only on the disk of "+inc.name, "keep its --data-dir on a disk that outlives the machine"+orReplicate, nil)
	case !r.isNodeUp(inc.name):
		return r.newRoleCause(role, inMemory, "give its node a --data-dir, on a disk that outlives the machine"+orReplicate, nil)
	}
	return r.newRoleCause(role, inMemory, dataDirRemedy, nil)
}

// stateTimingCause allows differences downstream of a stateful step whose result depends on when its lines arrive. It
// returns nil for other roles.
func (r *Run) stateTimingCause(name string) *differenceCause {
	p := r.pipeline.plan
	if p.Kind(name) != plan.KindOperator || r.pipeline.implOf(name) != implRealStep { // The role is no operator, or a stub has replaced it.
		return nil
	}
	upstream := p.Upstream(name)
	inputs := slices.DeleteFunc(slices.Clone(r.inputs), func(in *inputPartition) bool { return !upstream[in.role] })
	// A whole-input role upstream emits one partition for each of its shards, and ExtraPartitions counts the additional ones.
	partitions := len(inputs) + p.ExtraPartitions(name)
	isDownstream := r.downstreamOfRole(name)
	switch traits := p.Traits(name).Step; {
	case traits.DropsRepeats && partitions > 1: // a dedupe step
		const remedy = "give lines with one key to one partition, or choose one with min_by in an aggregate"
		return r.newRoleCause(name, "passes whichever line of a key comes first from its partitions", remedy, func(d *difference) bool {
			// Unless the step forgets keys after some time, each key passes exactly once. The number of lines directly downstream
			// must then be the same as in the reference run.
			countIsFixed := !traits.Forgets && slices.ContainsFunc(p.OutEdges(name), func(e plan.OutEdge) bool { return e.To == d.role })
			return isDownstream(d) && (!countIsFixed || d.dead || len(d.got.lines) == d.wantLines)
		})
	case traits.Window == nil && partitions > 1:
		return r.newRoleCause(name, "takes the lines of its partitions as they come", "give lines with one key to one partition", isDownstream)
	case traits.Window == nil:
	case traits.Window.Idle > 0: // the watermark ignores a partition that has been silent for this long
		return r.newRoleCause(name, "treats a partition as idle when a fault delays it", "raise idle", isDownstream)
	case slices.ContainsFunc(inputs, func(in *inputPartition) bool { return in.recovery != recoverByResume && in.openCount > 1 }):
		return r.newRoleCause(name, "begins a new watermark when a tap that cannot resume starts again",
			"use a tap that resumes, such as file or kafka", isDownstream)
	}
	return nil
}
