// Package replica keeps the store of a shard on two nodes by primary-backup replication. The primary is called the
// owner. It replicates to the backup and, at times, to a candidate that is receiving a copy in order to become the
// backup. This package calls those two the followers. ../DESIGN.md lists the invariants.
//
// On the owner's node, an Owner accepts the commits. It has a peer for each follower, which sends them over a stream to
// Replica.Serve on the follower's node:
//
//	Commit ──> Owner ──> this node's store
//	             └──> peer ── a stream ──> Serve ──> the store of the backup or the candidate
//
// The package never decides who owns a shard. The cluster's Raft log does, and gives every change a higher epoch.
//
// Goroutines: Run has one that proposes changes to the log, one that runs the Owner while this node owns the shard,
// and one for each peer.
package replica

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/state/store"
)

const (
	// minProposeDelay and maxProposeDelay bound the backoff between two proposals of the same change.
	minProposeDelay = 200 * time.Millisecond
	maxProposeDelay = 2 * time.Second
	// proposeTimeout abandons a proposal to a Raft leader that has disappeared.
	proposeTimeout = 5 * time.Second
)

// Config connects a replica to its store, its peers and the Raft log. All fields except Log and Bugs are required.
type Config struct {
	Node  string
	Local *store.Local // this node's store of the shard
	// Dial opens a stream to Serve of the same shard on another node. Closing the stream must unblock Read and Write, and
	// must be safe to do twice.
	Dial func(ctx context.Context, node string) (io.ReadWriteCloser, error)
	// Propose proposes a change to the log. The replica repeats the proposal until Update delivers another epoch.
	Propose func(context.Context, Change) error
	Log     *slog.Logger // nil disables logging
	Bugs    InjectedBugs
}

// InjectedBugs are planted bugs: deliberate defects with which tests show that their checkers work.
type InjectedBugs struct {
	AckBeforeCopy bool // A commit does not wait for the backup.
	OldOwnerEmits bool // An owner that is partitioned off or replaced keeps committing, without its backup.
}

// Replica is this node's copy of one shard. It acts as the owner or as a follower, according to the replica group that
// Update delivers. It is safe for concurrent use.
type Replica struct {
	cfg  Config
	self Member // identifies this replica by its node and the ID of its store; unrelated to a gossip member

	// writeMu serializes writes to the store, and protects lastCommit and session. It is never held while waiting for the
	// network. It must be acquired before mu.
	writeMu store.ChanMutex
	// lastCommit is the replication message of the latest commit. When the owner and a follower reconnect and one of them
	// lacks only that commit, the other resends it, which avoids copying the entire store.
	lastCommit frame
	session    *followerSession // the only incoming replication stream that may write to the store, or nil

	mu      sync.Mutex        // protects the fields below, and parts of the Owner and its peers
	group   Group             // the replica group: the shard's owner, backup and candidate, and its epoch
	meta    store.ReplicaMeta // a copy of the store's metadata; changed only with both writeMu and mu held
	owner   *Owner            // nil if this node is not acting as the owner
	err     error             // why the replica has stopped
	changed chan struct{}     // closed and replaced by updateAndNotify
}

// New returns a replica, which is idle until Update delivers a group that includes this node.
func New(cfg Config) *Replica {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	return &Replica{
		cfg: cfg, self: Member{cfg.Node, cfg.Local.ID()}, writeMu: store.NewChanMutex(), meta: cfg.Local.Meta(), changed: make(chan struct{}),
	}
}

// Run acts as the owner whenever the group says so, and proposes the changes that this node needs. It returns the
// cause when ctx is done or the disk fails.
func (r *Replica) Run(ctx context.Context) error {
	var proposer sync.WaitGroup
	defer proposer.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	proposer.Go(func() { r.runProposer(ctx) }) // exits when ctx is done
	for {
		if err := r.waitUntil(ctx, r.isOwnerLocked); err != nil {
			return r.stopOnError(err)
		}
		if o := r.becomeOwner(ctx); o != nil {
			o.run(ctx)
		}
	}
}

// Update delivers the shard's replica group from the Raft log. Older epochs are ignored, and epochs may be skipped.
func (r *Replica) Update(g Group) {
	r.updateAndNotify(func() {
		if g.Epoch < r.group.Epoch {
			return
		}
		if r.cfg.Bugs.OldOwnerEmits && r.owner != nil && g.Owner != r.self {
			g = Group{Epoch: g.Epoch, Owner: r.self}
		}
		r.group = g
		if g.Owner != r.self {
			r.deposeLocked()
		}
	})
}

// AwaitOwnership waits until this node is the owner and its backup has the same content. It returns the same Owner
// until that Owner is deposed.
func (r *Replica) AwaitOwnership(ctx context.Context) (*Owner, error) {
	var o *Owner
	err := r.waitUntil(ctx, func() bool {
		o = r.owner
		return o != nil && o.ready
	})
	if err != nil {
		return nil, err
	}
	return o, nil
}

// isOwnerLocked reports whether the group names this replica as the owner. A group with an older epoch than the store's
// is out of date, and does not count.
func (r *Replica) isOwnerLocked() bool {
	return r.group.Owner == r.self && r.group.Epoch >= r.meta.Epoch
}

// becomeOwner fences off earlier owners and stores the epoch. If this node was receiving a copy of the shard, it also
// discards the incomplete copy, which the store keeps in a separate staging area. It returns nil if this node turns out
// not to be the owner, or if the store fails.
func (r *Replica) becomeOwner(ctx context.Context) (o *Owner) {
	r.writeMu.Lock()
	defer r.writeMu.Unlock()
	var epoch uint64
	r.updateAndNotify(func() {
		if r.isOwnerLocked() {
			o = newOwner(r)
			r.owner = o
			epoch = r.group.Epoch
		}
	})
	if o == nil {
		return nil
	}
	r.replaceSession(nil)
	if r.persistEpoch(ctx, epoch) != nil || r.stopOnError(r.cfg.Local.ClearStaging(ctx)) != nil {
		return nil
	}
	return o
}

// persistEpoch durably stores an epoch, unless the store already has it. r.writeMu must be held.
func (r *Replica) persistEpoch(ctx context.Context, epoch uint64) error {
	if epoch == r.meta.Epoch {
		return nil
	}
	return r.afterWrite(r.cfg.Local.Write(ctx, new(store.Batch), store.ReplicaMeta{Epoch: epoch, Version: r.meta.Version}))
}

// applyCommit writes a commit to the local store. r.writeMu must be held.
func (r *Replica) applyCommit(ctx context.Context, commit frame) error {
	meta := r.meta
	meta.Version = commit.To // To is the version that the store has after the commit.
	r.lastCommit = commit
	return r.afterWrite(r.cfg.Local.Write(ctx, commit.batch, meta))
}

// afterWrite refreshes r.meta after a write to the store, and stops the replica if the write has failed. r.writeMu
// must be held.
func (r *Replica) afterWrite(err error) error {
	meta := r.cfg.Local.Meta()
	r.updateAndNotify(func() { r.meta = meta })
	return r.stopOnError(err)
}

// runProposer proposes each change that this node needs, and repeats it with backoff while it is still needed. It
// returns when ctx is done.
func (r *Replica) runProposer(ctx context.Context) {
	var last, want Change
	backoff := wait.Backoff{Min: minProposeDelay, Max: maxProposeDelay}
	hasChange := func() bool {
		want = r.neededChangeLocked()
		return want != Change{}
	}
	for r.waitUntil(ctx, hasChange) == nil {
		if want != last {
			backoff.Reset()
		}
		last = want
		proposeCtx, cancel := context.WithTimeout(ctx, proposeTimeout)
		err := r.cfg.Propose(proposeCtx, want)
		cancel()
		if err != nil && !errors.Is(err, context.Canceled) {
			r.cfg.Log.Debug("a change of copies will be proposed again", "epoch", want.Epoch, "err", err)
		}
		backoffCtx, cancel := context.WithTimeout(ctx, backoff.Next())
		_ = r.waitUntil(backoffCtx, func() bool { return r.neededChangeLocked() != last }) // The loop condition checks ctx.
		cancel()
	}
}

// neededChangeLocked returns the change to the group that this node needs, or the zero Change.
func (r *Replica) neededChangeLocked() Change {
	g := r.group
	// The log names this node as the owner of a new shard, but does not have its store ID yet. BindStore records that ID.
	if g.Owner == (Member{Node: r.self.Node}) {
		return Change{BindStore, g.Epoch, r.self}
	}
	// If the log names this node with another store ID, the node has lost that store. StateLost reports that a replica no
	// longer has the shard's state.
	for _, m := range []Member{g.Owner, g.Backup} {
		if m.Node == r.self.Node && m != r.self {
			return Change{StateLost, g.Epoch, m}
		}
	}
	// The store has a later epoch than the group, which has two possible causes. If this node has merely not seen the latest
	// entries yet, the proposal carries an old epoch, and the log rejects it. Otherwise the store was written under a different
	// Raft log, as can happen after a cluster recovery. It then does not hold the state that the current log refers to.
	if g.Owner == r.self && g.Epoch < r.meta.Epoch {
		return Change{StateLost, g.Epoch, r.self}
	}
	if r.owner == nil {
		return Change{}
	}
	for _, node := range []string{g.Backup.Node, g.Candidate} {
		// The owner has one peer for each follower, which replicates to it. A peer sets its proposal if the follower should be
		// promoted or dropped. Kind 0 means that it has no proposal.
		if p := r.owner.peers[node]; p != nil && p.proposal.Kind != 0 && p.proposal.Epoch == g.Epoch {
			return p.proposal
		}
	}
	return Change{}
}

// deposeLocked invalidates the current Owner, if there is one.
func (r *Replica) deposeLocked() {
	if r.owner != nil {
		close(r.owner.done)
		r.owner = nil
	}
}

// stopOnError stops the replica if err is not nil. It returns err.
func (r *Replica) stopOnError(err error) error {
	if err != nil {
		r.updateAndNotify(func() {
			r.err = cmp.Or(r.err, err)
			r.deposeLocked()
		})
	}
	return err
}

// updateAndNotify calls update with r.mu held, and then wakes all callers of waitUntil.
func (r *Replica) updateAndNotify(update func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	update()
	close(r.changed)
	r.changed = make(chan struct{})
}

// waitUntil blocks until cond returns true, and calls cond with r.mu held. It returns an error if ctx is done or
// the replica has stopped.
func (r *Replica) waitUntil(ctx context.Context, cond func() bool) error {
	for ctx.Err() == nil {
		r.mu.Lock()
		err, changed := r.err, r.changed
		finished := err != nil || cond()
		r.mu.Unlock()
		if finished {
			return err
		}
		_ = wait.For(ctx, changed)
	}
	return context.Cause(ctx)
}
