package shardhost

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"weir/consensus"
	"weir/internal/base/fieldpath"
	"weir/internal/state"
	"weir/internal/state/store"
	"weir/stream"
)

// A Role is a tap with a partition for each of its shards. It also has those methods of a stream.SpoolTap that apply to all of them.

// stalledAfter is how long a role waits for a commit or for its start before status says so.
const stalledAfter = 2 * time.Second

// Partitions names its shards as the log does.
func (r *Role) Partitions(context.Context) (partitions []string, _ error) {
	for _, sh := range r.shards {
		partitions = append(partitions, sh.Partition())
	}
	return partitions, nil
}

// Tap returns the tap of a partition, or nil before Begin has ended.
func (r *Role) Tap(partition string) stream.SpoolTap {
	for i, in := range r.Instances() {
		if r.shards[i].Partition() == partition {
			return in.Tap
		}
	}
	return nil
}

// Open reads the output of a shard.
func (r *Role) Open(ctx context.Context, partition string, after stream.Position) (stream.Reader, error) {
	tap := r.Tap(partition)
	own, err := tap.Partitions(ctx)
	if err != nil {
		return nil, err
	}
	return tap.Open(ctx, own[0], after)
}

// Late receives when a shard has got records after its end.
func (r *Role) Late() <-chan struct{} { return r.late }

// Kept reports whether the state of all its shards outlasts this process.
func (r *Role) Kept() bool {
	return !slices.ContainsFunc(r.logged(), func(sh consensus.Shard) bool { return !r.host.keeps(sh) })
}

// Periodic reports whether the role has output before its input ends. Until Begin has ended, it may have.
func (r *Role) Periodic() bool {
	all := r.Instances()
	return len(all) == 0 || all[0].Tap.Periodic()
}

// Holds reports whether any shard has open input, and whether any has unread output. Until Begin has ended, it may have the latter.
func (r *Role) Holds() (open, cut bool) {
	all := r.Instances()
	for _, in := range all {
		hasOpen, hasCut := in.Tap.Holds()
		open = open || hasOpen
		cut = cut || hasCut
	}
	return open, cut || len(all) == 0
}

// Cut ends the present period of all shards.
func (r *Role) Cut() {
	for _, in := range r.Instances() {
		in.Tap.Cut()
	}
}

// Waits adds up the [stream.WholeTap.Waits] of its shards.
func (r *Role) Waits() (bytes int64, when, fault string) {
	for _, in := range r.Instances() {
		n, runs, failure := in.Tap.Waits()
		bytes += n
		fault = cmp.Or(fault, failure)
		if when == "" || runs == stream.WholeRuns {
			when = runs
		}
	}
	return bytes, when, cmp.Or(fault, r.Stalled())
}

// Movable is true of all shards.
func (r *Role) Movable() bool { return true }

// Watermark returns that of its step. A step has one shard.
func (r *Role) Watermark() *state.Watermark {
	if all := r.Instances(); len(all) > 0 && all[0].step != nil {
		return all[0].step.Watermark()
	}
	return nil
}

// Dropped returns the count of its step.
func (r *Role) Dropped() uint64 {
	all := r.Instances()
	if len(all) == 0 || all[0].step == nil {
		return 0
	}
	return all[0].step.Dropped()
}

// Missing returns the counts of its step.
func (r *Role) Missing() []fieldpath.Count {
	if all := r.Instances(); len(all) > 0 && all[0].step != nil {
		return all[0].step.Missing()
	}
	return nil
}

// Stalled says for what the role has waited unusually long, or returns "".
func (r *Role) Stalled() string {
	all := r.Instances()
	trouble := r.host.Trouble()
	for _, sh := range r.logged() {
		waited := time.Since(r.made)
		if all != nil {
			waited = all[r.index[sh.Number]].store.waited()
		}
		switch peer := cmp.Or(sh.Backup.Node, sh.Candidate); {
		case waited < stalledAfter:
		case trouble == store.DiskFull:
			return "its state waits for the disk, which is full"
		case trouble == store.DiskHung:
			return "its state waits for the disk, which hangs"
		case peer != "":
			return fmt.Sprintf("its state waits for the disk, or for its copy on node %s", peer)
		case all != nil:
			return "its state waits for the disk, which is slow"
		}
	}
	return ""
}

// logged returns its shards as the log has them now, or none if they have changed owners.
func (r *Role) logged() []consensus.Shard {
	p, _ := r.host.cfg.Ledger.State().Pipeline(r.cfg.Pipeline.Name)
	if !r.Current(p) {
		return nil
	}
	return r.owned(p)
}
