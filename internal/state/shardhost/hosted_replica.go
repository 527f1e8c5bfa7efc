package shardhost

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/state/replica"
	"weir/internal/state/store"
	"weir/topology"
)

// leaveGroupRetryInterval is the pause between two proposals to remove this node from a shard's replicas after its disk
// has failed.
const leaveGroupRetryInterval = 250 * time.Millisecond

// ErrMoved means that this node has stopped owning a shard, possibly only for a moment. The shard's role must restart.
var ErrMoved = errors.New("the owner of a shard has changed")

// changeKinds maps each change that a replica can request to the corresponding change in the Raft log.
//
// Each replica keeps its data in a store, a key-value store on its node's disk. The Raft log records the ID of that
// store, so a node that has lost its disk is no longer taken for the same replica.
var changeKinds = map[replica.ChangeKind]state.ShardChangeKind{
	replica.BindStore:    state.ShardBind,   // record the store ID of a new shard's owner
	replica.CopyComplete: state.ShardCopied, // make the candidate the backup
	replica.DropFollower: state.ShardDrop,   // remove an unreachable backup or candidate
	replica.StateLost:    state.ShardLost,   // report that a replica has lost its state
}

// hostedReplica is this node's copy of one shard, whether as owner, backup or candidate (a future backup). These three
// form the shard's replica group. hostedReplica connects a replica.Replica, which knows nothing of the cluster, to the
// node's disk, its network and the Raft log.
type hostedReplica struct {
	host       *Host
	pipeline   string
	shard      atomic.Pointer[state.Shard] // the shard as last seen in the Raft log
	replica    *replica.Replica            // nil if the store could not be opened
	localStore *store.Local                // nil if the store could not be opened

	// ctx is canceled when the replica stops. The cause is ErrMoved, unless the disk has failed and this node has the only
	// copy of the shard. The cause is then the disk error.
	ctx     context.Context
	cancel  context.CancelCauseFunc
	running sync.WaitGroup // counts the replica's goroutine and the streams being served

	activeStreams int // replication streams from owners that are being served; protected by host.mu
}

// startReplica opens the store of a shard, and runs its replica in a new goroutine.
func (h *Host) startReplica(ctx context.Context, pipeline string, sh state.Shard) {
	name := storeName(pipeline, sh)
	hr := &hostedReplica{host: h, pipeline: pipeline}
	hr.ctx, hr.cancel = context.WithCancelCause(ctx)
	err := hr.openStore(name)
	hr.updateGroup(sh)
	hr.running.Go(func() { // exits on stopReplica
		if err == nil {
			err = hr.replica.Run(hr.ctx)
		}
		if hr.ctx.Err() == nil {
			h.recordDiskError(err)
			hr.leaveGroup(err)
		}
	})
	h.updateAndNotify(func() { h.replicas[name] = hr })
}

// stopReplica stops a replica, and waits until it no longer uses its store.
func (h *Host) stopReplica(name string) {
	var hr *hostedReplica
	h.updateAndNotify(func() {
		hr = h.replicas[name]
		delete(h.replicas, name)
	})
	hr.cancel(ErrMoved)
	hr.running.Wait()
}

// openStore opens or creates the shard's store, and creates the replica over it.
func (hr *hostedReplica) openStore(name string) error {
	h := hr.host
	if err := h.openDB(); err != nil {
		return err
	}
	local, err := h.db.Store(name)
	if err != nil {
		return err
	}
	hr.localStore = local
	hr.replica = replica.New(replica.Config{
		Node:  string(h.cfg.Self.ID),
		Local: local,
		Log:   h.cfg.Log.With("store", name),
		// The simulator may plant bugs: a commit that does not wait for the backup, or a deposed owner that continues.
		Bugs:    replica.InjectedBugs{AckBeforeCopy: h.cfg.Hooks.Has(BugAckBeforeCopy), OldOwnerEmits: h.cfg.Hooks.Has(BugOldOwnerEmits)},
		Propose: hr.proposeChange,
		Dial: func(ctx context.Context, node string) (io.ReadWriteCloser, error) {
			return h.dialReplica(ctx, topology.NodeID(node), name)
		},
	})
	return nil
}

// updateGroup passes the shard's replica group from the Raft log to the replica, if the shard has changed.
func (hr *hostedReplica) updateGroup(sh state.Shard) {
	if old := hr.shard.Swap(&sh); hr.replica == nil || old != nil && *old == sh {
		return
	}
	hr.replica.Update(replica.Group{
		Epoch:     sh.Epoch,
		Owner:     replica.Member{Node: string(sh.Owner.Node), Store: sh.Owner.Store},
		Backup:    replica.Member{Node: string(sh.Backup.Node), Store: sh.Backup.Store},
		Candidate: string(sh.Candidate),
	})
}

// proposeChange proposes a change of the shard's replica group to the Raft log.
func (hr *hostedReplica) proposeChange(ctx context.Context, c replica.Change) error {
	sh := hr.shard.Load()
	return hr.host.cfg.ClusterLog.Propose(ctx, state.Regroup(hr.pipeline, sh.Role, state.ShardChange{
		Kind:    changeKinds[c.Kind],
		Number:  sh.Number,
		Epoch:   c.Epoch,
		Replica: state.Replica{Node: topology.NodeID(c.Member.Node), Store: c.Member.Store},
	}))
}

// leaveGroup proposes to remove this node from the shard's replica group, after the disk has failed with diskErr. The
// only copy of a shard is never abandoned, because the disk may be repaired. In that case leaveGroup cancels hr.ctx with
// diskErr instead, which makes the shard's role fail.
func (hr *hostedReplica) leaveGroup(diskErr error) {
	self := hr.host.cfg.Self.ID
	for hr.ctx.Err() == nil {
		switch sh := hr.shard.Load(); {
		case sh.Owner.Node != self || sh.Backup.Node != "": // This node does not have the only copy.
			lost := replica.Change{Kind: replica.StateLost, Epoch: sh.Epoch, Member: replica.Member{Node: string(self)}}
			_ = hr.proposeChange(hr.ctx, lost) // The loop retries.
		// This node is the owner and has no backup, so the role must fail, with one exception. If the log has no store ID for
		// the owner yet, the shard is new and holds no data. If there is a candidate too, just wait for the orchestrator to
		// pick another owner.
		case sh.Owner.Store != 0 || sh.Candidate == "":
			hr.cancel(diskErr)
		}
		_ = wait.Sleep(hr.ctx, leaveGroupRetryInterval) // The loop condition checks ctx.
	}
}

// Own waits until the Raft log has made this node the owner of a shard and the replica is ready for use. It returns the
// handle for accessing the shard's store. Own is for shards that belong to no role, such as the response cache.
func (h *Host) Own(ctx context.Context, pipeline string, sh state.Shard) (*replica.Owner, error) {
	_, owner, err := h.awaitOwnedReplica(ctx, storeName(pipeline, sh))
	return owner, err
}

// awaitOwnedReplica waits until this node has a replica of the named store and is its owner.
func (h *Host) awaitOwnedReplica(ctx context.Context, name string) (*hostedReplica, *replica.Owner, error) {
	var hr *hostedReplica
	err := wait.Until(ctx, h.Changed, func() bool {
		hr = h.snapshotReplicas()[name]
		return hr != nil
	})
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(hr.ctx, func() { cancel(context.Cause(hr.ctx)) })()
	if hr.replica != nil {
		if owner, err := hr.replica.AwaitOwnership(ctx); err == nil {
			return hr, owner, nil
		}
	}
	// The replica has stopped or its disk has failed. After a disk error, wait for leaveGroup: either the shard goes to
	// another node and the cause is ErrMoved, or the cause is the disk error.
	<-ctx.Done()
	return nil, nil, context.Cause(ctx)
}
