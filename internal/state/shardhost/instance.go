package shardhost

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	clusterstate "weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/state"
	"weir/internal/state/replica"
	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/sinkhandler"
	"weir/stream/wire"
)

// Instance is the part of a stateful role that runs over one shard, on the node that owns the shard. Its sink applies
// records to the shard's store, and its tap reads the committed output from that store.
type Instance struct {
	Tap     stream.SpoolTap // the same interface as for the output of a whole-input role, although a shard has no spool
	Sink    stream.Sink
	Handler *sinkhandler.Handler // feeds Sink and drops duplicates; each shard has its own, because the dedup set moves with the shard

	stepSink    state.StepSink // Sink, if that is the sink of a stateful step; otherwise nil
	shardNumber int
	store       *ownedStore
}

// openInstance waits until this node owns the shard and its disk accepts writes, and then opens the role's sink and tap
// over the shard's store.
func (r *Role) openInstance(ctx context.Context, sh clusterstate.Shard) (*Instance, error) {
	cfg := &r.host.cfg
	pipeline := r.cfg.Pipeline.Name
	hosted, owner, err := r.host.awaitOwnedReplica(ctx, storeName(pipeline, sh))
	if err != nil {
		return nil, err
	}
	// host.Waits reports that the disk is full or hung. Wait until that is over, because r.cfg.Open may create files outside
	// the store, and would fail or hang on such a disk.
	err = wait.Until(ctx, r.host.Changed, func() bool { return !r.host.Waits() })
	if err != nil {
		return nil, err
	}
	log := cfg.Log.With("role", sh.Role, "shard", sh.Number)
	inst := &Instance{shardNumber: sh.Number, store: &ownedStore{owner: owner, local: hosted.localStore, roleCtx: ctx, onMoved: r.cfg.Moved}}
	inst.Tap, inst.Sink, err = r.cfg.Open(inst.store, Shard{
		Pipeline: pipeline,
		Role:     sh.Role,
		Index:    sh.Number,
		Records:  r.cfg.Role.Records,                                            // the framing of the output
		Kept:     func() bool { return r.host.isDurable(*hosted.shard.Load()) }, // whether the state is durable
		Dead:     r.cfg.Dead,                                                    // stores a dead letter
		State:    cfg.ClusterLog.State,                                          // the current state of the Raft log
		Flow:     r.progressPoller.snapshot,                                     // returns a snapshot of how far the pipeline's sources have been read and acked
		Hooks:    cfg.Hooks,
	})
	if err != nil {
		return nil, err
	}
	inst.stepSink, _ = inst.Sink.(state.StepSink)
	inst.Handler = sinkhandler.New(sinkhandler.Config{Sink: inst.Sink, Log: log, Hooks: cfg.Hooks})
	return inst, nil
}

// isDurable reports whether the state of a shard would survive the end of this process. It would if this node has a data
// directory, if the shard has a backup, or if it has meanwhile moved to another node.
func (h *Host) isDurable(sh clusterstate.Shard) bool {
	return h.cfg.Dir != "" || sh.Backup.Node != "" || sh.Owner.Node != h.cfg.Self.ID
}

// watchInstance runs until ctx is done, and reacts to two events. If the instance receives records after the end of its
// input, it notifies the role. If this node loses ownership of the instance's shard, it stops the role.
func (r *Role) watchInstance(ctx context.Context, inst *Instance) error {
	for {
		select {
		case <-inst.Tap.Late(): // signaled when records arrive after the end of the input
			wait.Notify(r.lateRecords)
		case <-inst.store.owner.Done():
			r.cfg.Moved() // stops the role, because its shard has moved to another node
			return ErrMoved
		case <-ctx.Done():
			return nil
		}
	}
}

// applyLowWater tells the instance that all records of a source below the mark are acked.
func (inst *Instance) applyLowWater(mark wire.LowWater) {
	inst.Handler.ForgetBelow(mark) // Shrinks the dedup set.
	if inst.stepSink != nil {
		inst.stepSink.LowWater(mark)
	}
}

// ownedStore is the store.Store of an instance. When this node loses ownership of the shard, ownedStore stops the
// role before it returns the error. That error therefore never fails a record or the pipeline.
type ownedStore struct {
	owner   *replica.Owner
	local   *store.Local
	roleCtx context.Context // bounds all commits
	onMoved func()          // stops the role, because its shard has moved to another node

	activeCommits  atomic.Int32 // how many commits are in progress
	lastProgressAt atomic.Int64 // when the active commits last made progress, in Unix nanoseconds
}

func (s *ownedStore) Get(key []byte) ([]byte, bool, error) {
	value, found, err := s.owner.Get(key)
	return value, found, s.stopRoleIfNotOwner(err)
}

func (s *ownedStore) Scan(from, to []byte, yield func(key, value []byte) bool) error {
	return s.stopRoleIfNotOwner(s.owner.Scan(from, to, yield))
}

// Commit uses the role's context instead of the caller's, because a canceled commit makes this node give up its
// ownership of the shard. The tap's reader also commits, and its context ends before the role's does. That alone must
// not cost the node its shard.
func (s *ownedStore) Commit(_ context.Context, b *store.Batch) error {
	if s.activeCommits.Load() == 0 {
		s.lastProgressAt.Store(time.Now().UnixNano())
	}
	s.activeCommits.Add(1)
	err := s.owner.Commit(s.roleCtx, b)
	s.lastProgressAt.Store(time.Now().UnixNano())
	s.activeCommits.Add(-1)
	return s.stopRoleIfNotOwner(err)
}

// CheckRoom starts a background check for free disk space. It is for a role whose write to a file outside the store has
// run out of space. The store would not notice that, but the check makes the node report a full disk.
func (s *ownedStore) CheckRoom() { s.local.CheckRoom() }

// stopRoleIfNotOwner returns err. If there is an error and this node has lost ownership, it first stops the role.
func (s *ownedStore) stopRoleIfNotOwner(err error) error {
	if err != nil && (wait.Poll(s.owner.Done()) || errors.Is(err, replica.ErrOwnershipLost)) {
		s.onMoved()
	}
	return err
}

// stallDuration returns how long the active commits have made no progress, or 0 if there are none.
func (s *ownedStore) stallDuration() time.Duration {
	if s.activeCommits.Load() == 0 {
		return 0
	}
	return time.Since(time.Unix(0, s.lastProgressAt.Load()))
}
