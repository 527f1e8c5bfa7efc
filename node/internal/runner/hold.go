package runner

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"weir/internal/roleconfig"
	"weir/internal/state/shardhost"
	"weir/stream/wire"
)

// A hold pauses the sources of some roles on this node, for a full backup. Unlike "weir pause", it is not in the Raft
// log, so it cannot outlast the node that has asked for it, and leaves the user's own pauses alone.

// Hold pauses the sources of the given roles, including those that start later, until release is called.
func (rn *Runner) Hold(keys []roleconfig.Key) (release func()) {
	change := func(n int) {
		rn.holds.Add(keys, n)
		for _, rr := range rn.allRoles() {
			rr.tap.ApplyHolds()
		}
	}
	change(1)
	return sync.OnceFunc(func() { change(-1) })
}

// BeforeConnectorStarts sets a function that must succeed before a tap or sink runs. Call it before Runner.Run.
func (rn *Runner) BeforeConnectorStarts(prepare func(context.Context, roleconfig.Key) error) {
	rn.prepareConnector = prepare
}

// QueueHistories adds the current read histories of a pipeline's taps to the pending checkpoints.
func (rn *Runner) QueueHistories(pipeline string) {
	for _, rr := range rn.allRoles() {
		if rr.key.Pipeline == pipeline {
			rr.tap.QueueHistories()
		}
	}
}

// CommitCheckpoints makes one attempt to propose the pending checkpoints. It returns the held roles that have acks which
// the Raft log still lacks.
func (rn *Runner) CommitCheckpoints(ctx context.Context) (behind []roleconfig.Key) {
	rn.checkpoints.Flush(ctx)
	for _, rr := range rn.allRoles() {
		if rn.holds.Has(rr.key) && (rr.tap.QueueMissingCheckpoints() || rn.checkpoints.HasUncommitted(rr.key)) {
			behind = append(behind, rr.key)
		}
	}
	return behind
}

// CheckNotAhead returns an error unless the marks cover all records of their sources that a role has in its shards on
// this node. A role is ahead while a tap that has crashed has yet to send those records again.
func (rn *Runner) CheckNotAhead(ctx context.Context, key roleconfig.Key, marks []wire.LowWater) error {
	var shards *shardhost.Role
	if rr := rn.findRole(key); rr != nil && rr.ctx.Err() == nil {
		shards, _ = rr.state.(*shardhost.Role)
	}
	for _, mark := range marks {
		if shards == nil {
			return errors.New("it is not running, so its state may be ahead of the taps' positions")
		}
		if ahead, err := shards.HasStoredFrom(ctx, mark); ahead || err != nil {
			return cmp.Or(err, errors.New("its state is ahead of a tap, which must run until it has caught up"))
		}
	}
	return nil
}
