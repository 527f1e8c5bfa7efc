package shardhost

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/state/replica"
	"weir/internal/state/store"
	"weir/topology"
)

// resignEvery is the pause between two tries to hand over a replica whose disk has failed.
const resignEvery = 250 * time.Millisecond

// ErrMoved says that this node has ceased to own a shard, perhaps only for a moment. Its role must start again.
var ErrMoved = errors.New("the owner of a shard has changed")

// changeKinds has the log's word for each change that a replica asks for.
var changeKinds = map[replica.ChangeKind]consensus.ShardChangeKind{
	replica.BindStore:    consensus.ShardBind,
	replica.CopyComplete: consensus.ShardCopied,
	replica.DropFollower: consensus.ShardDrop,
	replica.StateLost:    consensus.ShardLost,
}

// member is this node's part in the group of a shard.
type member struct {
	host     *Host
	pipeline string
	shard    atomic.Pointer[consensus.Shard]
	replica  *replica.Replica // It is nil if the store could not be opened.
	local    *store.Local     // likewise

	ctx    context.Context // Its cause is ErrMoved, or the error of a disk that has the only copy.
	cancel context.CancelCauseFunc
	users  sync.WaitGroup // It counts the goroutine of the replica, and the streams.

	streams int // So many streams of owners are being served. The host's mu guards it.
}

// start opens the store of a shard, and runs its replica.
func (h *Host) start(ctx context.Context, pipeline string, sh consensus.Shard) {
	name := storeName(pipeline, sh)
	m := &member{host: h, pipeline: pipeline}
	m.ctx, m.cancel = context.WithCancelCause(ctx)
	err := m.open(ctx, name)
	m.update(sh)
	m.users.Go(func() { // ended by stop
		if err == nil {
			err = m.replica.Run(m.ctx)
		}
		if m.ctx.Err() == nil {
			h.fail(err)
			m.resign(err)
		}
	})
	h.change(func() { h.members[name] = m })
}

// stop ends a replica, and waits until it no longer uses its store.
func (h *Host) stop(name string) {
	var m *member
	h.change(func() {
		m = h.members[name]
		delete(h.members, name)
	})
	m.cancel(ErrMoved)
	m.users.Wait()
}

func (m *member) open(ctx context.Context, name string) error {
	h := m.host
	if err := h.openDB(ctx); err != nil {
		return err
	}
	local, err := h.db.Store(name)
	if err != nil {
		return err
	}
	m.local = local
	m.replica = replica.New(replica.Config{
		Node:    string(h.cfg.Self.ID),
		Local:   local,
		Log:     h.cfg.Log.With("store", name),
		Bugs:    replica.InjectedBugs{AckBeforeCopy: h.cfg.Hooks.Has(BugAckBeforeCopy), OldOwnerEmits: h.cfg.Hooks.Has(BugOldOwnerEmits)},
		Propose: m.propose,
		Dial: func(ctx context.Context, node string) (io.ReadWriteCloser, error) {
			return h.dial(ctx, topology.NodeID(node), name)
		},
	})
	return nil
}

// update tells the replica what the log says.
func (m *member) update(sh consensus.Shard) {
	if old := m.shard.Swap(&sh); m.replica == nil || old != nil && *old == sh {
		return
	}
	m.replica.Update(replica.Group{
		Epoch:     sh.Epoch,
		Owner:     replica.Member{Node: string(sh.Owner.Node), Store: sh.Owner.Store},
		Backup:    replica.Member{Node: string(sh.Backup.Node), Store: sh.Backup.Store},
		Candidate: string(sh.Candidate),
	})
}

func (m *member) propose(ctx context.Context, c replica.Change) error {
	sh := m.shard.Load()
	return m.host.cfg.Ledger.Propose(ctx, consensus.Regroup(m.pipeline, sh.Role, consensus.ShardChange{
		Kind:    changeKinds[c.Kind],
		Number:  sh.Number,
		Epoch:   c.Epoch,
		Replica: consensus.Replica{Node: topology.NodeID(c.Member.Node), Store: c.Member.Store},
	}))
}

// resign leaves the group after an error of the disk. The only copy is never given up, since the disk may be repaired: its role fails instead.
func (m *member) resign(cause error) {
	self := m.host.cfg.Self.ID
	for m.ctx.Err() == nil {
		switch sh := m.shard.Load(); {
		case sh.Owner.Node != self || sh.Backup.Node != "":
			lost := replica.Change{Kind: replica.StateLost, Epoch: sh.Epoch, Member: replica.Member{Node: string(self)}}
			_ = m.propose(m.ctx, lost) // The loop tries again.
		case sh.Owner.Store != 0 || sh.Candidate == "": // Otherwise nothing is stored yet, and the leader picks another owner.
			m.cancel(cause)
		}
		_ = wait.Sleep(m.ctx, resignEvery) // The loop looks at ctx.
	}
}

// Own is for a shard that has no role. It waits until this node may use the shard's store.
func (h *Host) Own(ctx context.Context, pipeline string, sh consensus.Shard) (*replica.Owner, error) {
	_, owner, err := h.own(ctx, storeName(pipeline, sh))
	return owner, err
}

// own waits until this node may use the store of a shard.
func (h *Host) own(ctx context.Context, name string) (*member, *replica.Owner, error) {
	var m *member
	err := wait.Until(ctx, h.Changed, func() bool {
		m = h.all()[name]
		return m != nil
	})
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(m.ctx, func() { cancel(context.Cause(m.ctx)) })()
	if m.replica != nil {
		if owner, err := m.replica.AwaitOwnership(ctx); err == nil {
			return m, owner, nil
		}
	}
	<-ctx.Done() // After an error of the disk, resign decides whether the role moves or fails.
	return nil, nil, context.Cause(ctx)
}
