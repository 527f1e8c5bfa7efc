package shardhost

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	clusterstate "weir/consensus/state"
	"weir/internal/base/fieldpath"
	"weir/internal/state"
	"weir/internal/state/store"
	"weir/stream"
)

// This file implements the output side of a Role, which runs a stateful role over the shards that this node owns.
//
// A stateful role stores its input and later emits results. To the node it therefore looks like a sink and a tap, and
// that tap has one partition per shard. Role.Begin opens the shards, and creates an Instance for each: the role running
// on that one shard. Each Instance has its own tap, of type stream.SpoolTap, which reads the shard's committed output.
// The methods here forward to those taps and combine their results, and report the role's status.

// stallReportDelay is how long a role may wait for a commit, or for its start, before status output reports that.
const stallReportDelay = 2 * time.Second

// Partitions returns one partition for each owned shard, named as in the Raft log.
func (r *Role) Partitions(context.Context) (partitions []string, _ error) {
	for _, sh := range r.shards {
		partitions = append(partitions, sh.Partition())
	}
	return partitions, nil
}

// Tap returns the tap of a partition, or nil before Begin has returned.
func (r *Role) Tap(partition string) stream.SpoolTap {
	for i, inst := range r.Instances() {
		if r.shards[i].Partition() == partition {
			return inst.Tap
		}
	}
	return nil
}

// Open returns a reader for the output of a shard.
func (r *Role) Open(ctx context.Context, partition string, after stream.Position) (stream.Reader, error) {
	tap := r.Tap(partition)
	tapPartitions, err := tap.Partitions(ctx) // The tap of a shard has only one partition.
	if err != nil {
		return nil, err
	}
	return tap.Open(ctx, tapPartitions[0], after)
}

// Late returns a channel that is signaled when a shard receives records although its input had been declared complete.
// There is then more output to read.
func (r *Role) Late() <-chan struct{} { return r.lateRecords }

// Kept reports whether the state of all owned shards is durable, so that it would survive the end of this process.
func (r *Role) Kept() bool {
	return !slices.ContainsFunc(r.currentShards(), func(sh clusterstate.Shard) bool { return !r.host.isDurable(sh) })
}

// Periodic reports whether the role divides its input into periods of time and produces a result for each, instead of
// one result at the end. Until Begin has returned, it assumes so.
func (r *Role) Periodic() bool {
	instances := r.Instances()
	return len(instances) == 0 || instances[0].Tap.Periodic()
}

// Holds reports the unfinished work: whether any shard is still collecting input for a result, and whether any has
// unread output. Until the shards are open (see Begin), it assumes that there is unread output.
func (r *Role) Holds() (openInput, unreadOutput bool) {
	instances := r.Instances()
	for _, inst := range instances {
		hasInput, hasOutput := inst.Tap.Holds()
		openInput = openInput || hasInput
		unreadOutput = unreadOutput || hasOutput
	}
	return openInput, unreadOutput || len(instances) == 0
}

// Cut ends the current period of a periodic role early, so that all shards produce results for the input so far.
func (r *Role) Cut() {
	for _, inst := range r.Instances() {
		inst.Tap.Cut()
	}
}

// Waits describes the pending work of all shards, for status output. It returns how many bytes of input wait to be
// processed, a text that says when the role's program runs, and why something is being retried or has stalled.
func (r *Role) Waits() (bytes int64, schedule, failure string) {
	for _, inst := range r.Instances() {
		n, shardSchedule, shardFailure := inst.Tap.Waits()
		bytes += n
		failure = cmp.Or(failure, shardFailure)
		// WholeRuns is the text "runs now". If the program is running for any shard, that is what the status shows.
		if schedule == "" || shardSchedule == stream.WholeRuns {
			schedule = shardSchedule
		}
	}
	return bytes, schedule, cmp.Or(failure, r.Stalled())
}

// Movable returns true, because any shard can move to another node.
func (r *Role) Movable() bool { return true }

// Watermark returns the event-time watermark of the role's step, or nil. A stateful step has only one shard.
func (r *Role) Watermark() *state.Watermark {
	// stepSink feeds the input to a built-in stateful step. It is nil for a role that runs a program.
	if instances := r.Instances(); len(instances) > 0 && instances[0].stepSink != nil {
		return instances[0].stepSink.Watermark()
	}
	return nil
}

// Dropped returns how many duplicate lines the role's step has dropped.
func (r *Role) Dropped() uint64 {
	instances := r.Instances()
	if len(instances) == 0 || instances[0].stepSink == nil {
		return 0
	}
	return instances[0].stepSink.Dropped()
}

// Missing returns, by field, how many lines lacked a field that the role's step needs.
func (r *Role) Missing() []fieldpath.Count {
	if instances := r.Instances(); len(instances) > 0 && instances[0].stepSink != nil {
		return instances[0].stepSink.Missing()
	}
	return nil
}

// Stalled describes why a commit, or the start of the role, has been waiting for stallReportDelay or longer. It returns
// "" if neither has.
func (r *Role) Stalled() string {
	instances := r.Instances()
	diskStatus := r.host.Trouble() // "" if the disk is healthy
	for _, sh := range r.currentShards() {
		// Until the shards are open, the role is waiting for its start. Afterwards, it can only be waiting for a commit.
		waited := time.Since(r.createdAt)
		if instances != nil {
			waited = instances[r.shardIndex[sh.Number]].store.stallDuration()
		}
		switch peer := cmp.Or(sh.Backup.Node, sh.Candidate); {
		case waited < stallReportDelay:
		case diskStatus == store.DiskFull:
			return "its state waits for the disk, which is full"
		case diskStatus == store.DiskHung:
			return "its state waits for the disk, which hangs"
		case peer != "":
			return fmt.Sprintf("its state waits for the disk, or for its copy on node %s", peer)
		case instances != nil:
			return "its state waits for the disk, which is slow"
		}
	}
	return ""
}

// currentShards returns the role's shards as the Raft log has them at present, or nil if their ownership has changed.
func (r *Role) currentShards() []clusterstate.Shard {
	p, _ := r.host.cfg.ClusterLog.State().Pipeline(r.cfg.Pipeline.Name)
	// Current reports whether this node still owns the shards that the Role was created with.
	if !r.Current(p) {
		return nil
	}
	return r.ownedShards(p)
}
