package runner

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"weir/internal/roleconfig"
	"weir/internal/state/shardhost"
	"weir/node/internal/checkpoint"
	"weir/stream/wire"
)

// A hold pauses the sources of some roles on this node, for a full backup. Unlike "weir pause", it is not in the Raft
// log, so it cannot outlast the node that has asked for it, and leaves the user's own pauses alone.

// Holder is the part of a Runner that a full backup uses. Programs that use weir do not need it.
type Holder struct{ Runner *Runner }

// Hold pauses the sources of the given roles, including those that start later, until release is called.
func (h Holder) Hold(keys []roleconfig.Key) (release func()) {
	change := func(n int) {
		h.Runner.holds.Add(keys, n)
		for _, rr := range h.Runner.allRoles() {
			rr.mu.Lock()
			rr.syncSourcePauseLocked()
			rr.mu.Unlock()
		}
	}
	change(1)
	return sync.OnceFunc(func() { change(-1) })
}

// BeforeConnectorStarts sets a function that must succeed before a tap or sink runs. Call it before Runner.Run.
func (h Holder) BeforeConnectorStarts(prepare func(context.Context, roleconfig.Key) error) {
	h.Runner.prepareConnector = prepare
}

// QueueHistories adds the current read histories of a pipeline's taps to the pending checkpoints.
func (h Holder) QueueHistories(pipeline string) {
	for _, rr := range h.Runner.allRoles() {
		rr.mu.Lock()
		for _, p := range rr.partitions {
			if rr.key.Pipeline == pipeline && p.run != nil && p.run.source != nil {
				p.run.checkpoints.queueDelayedHistory()
			}
		}
		rr.mu.Unlock()
	}
}

// CommitCheckpoints makes one attempt to propose the pending checkpoints. It returns the held roles that have acks which
// the Raft log still lacks.
func (h Holder) CommitCheckpoints(ctx context.Context) (behind []roleconfig.Key) {
	rn := h.Runner
	rn.checkpoints.Flush(ctx)
	for _, rr := range rn.allRoles() {
		if rn.holds.Has(rr.key) && (rr.queueMissingCheckpoints() || rn.checkpoints.HasUncommitted(rr.key)) {
			behind = append(behind, rr.key)
		}
	}
	return behind
}

// queueMissingCheckpoints reports whether a source of the role is ahead of its committed checkpoint. A source queues
// its own checkpoints after an ack, so this queues only those of sources that have resumed from a later position.
func (rr *roleRunner) queueMissingCheckpoints() (missing bool) {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	for _, p := range rr.partitions {
		if rr.caps.ReadsOnce || p.run == nil || p.run.source == nil {
			continue
		}
		claim, mark := p.run.claim, p.run.source.Progress()
		if mark.Next <= max(claim.Next, rr.checkpoints.LastCommitted(rr.key, claim).Next) {
			continue
		}
		missing = true
		if p.run.source.Stats().Acked == 0 {
			rr.checkpoints.Add(checkpoint.Of(rr.key, claim, mark.Next, mark.Position))
		}
	}
	return missing
}

// CheckNotAhead returns an error unless the marks cover all records of their sources that a role has in its shards on
// this node. A role is ahead while a tap that has crashed has yet to send those records again.
func (h Holder) CheckNotAhead(ctx context.Context, key roleconfig.Key, marks []wire.LowWater) error {
	var shards *shardhost.Role
	if rr := h.Runner.findRole(key); rr != nil && rr.ctx.Err() == nil {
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
