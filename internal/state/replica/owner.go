package replica

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"sync"

	"weir/internal/base/wait"
	"weir/internal/state/store"
)

// ErrOwnershipLost means that an Owner is no longer valid. Its user must discard all state that it has derived from the
// store, and call AwaitOwnership again.
var ErrOwnershipLost = errors.New("this node no longer owns the state")

// Owner is the store.Store of a shard on its primary node. It is valid for as long as no other node can have changed the
// shard; after that, the owner is deposed. It remains valid across changes of the followers, which are the backup and a
// candidate to become the backup.
//
// One commit is in flight at a time:
//
//  1. The owner freezes the snapshot that reads use (PinView), so that they do not see the commit yet.
//  2. It queues the batch for each follower, and writes the batch to its own store.
//  3. It waits for an acknowledgment from every follower that could become the owner in a failover.
//  4. It lets reads see the commit (UnpinView).
//
// Reads therefore see only commits that would survive a failover. If a commit fails or is abandoned, the owner steps down.
type Owner struct {
	r         *Replica // this node's replica of the shard; r.group names the shard's owner, backup and candidate
	done      chan struct{}
	commitSem chan struct{} // a semaphore with capacity 1, held during a commit

	// The fields below are protected by r.mu.
	ready bool             // the backup is known to have the same content, so the store may be used
	peers map[string]*peer // by node; each peer sends the commits to one follower
}

func newOwner(r *Replica) *Owner {
	return &Owner{r: r, done: make(chan struct{}), commitSem: make(chan struct{}, 1), peers: make(map[string]*peer)}
}

// Done returns a channel that is closed when another node owns the shard, a commit was abandoned, or the replica
// has stopped.
func (o *Owner) Done() <-chan struct{} { return o.done }

// Get implements store.Store.
func (o *Owner) Get(key []byte) ([]byte, bool, error) {
	value, found, err := o.r.cfg.Local.Get(key)
	// Check ownership after the read, because it could be lost during the read.
	deposedErr := o.deposedErr()
	readErr := o.r.stopOnError(err)
	if err := cmp.Or(deposedErr, readErr); err != nil {
		return nil, false, err
	}
	return value, found, nil
}

// Scan implements store.Store.
func (o *Owner) Scan(from, to []byte, yield func(key, value []byte) bool) error {
	err := o.r.cfg.Local.Scan(from, to, func(key, value []byte) bool { return o.deposedErr() == nil && yield(key, value) })
	deposedErr := o.deposedErr()
	readErr := o.r.stopOnError(err)
	return cmp.Or(deposedErr, readErr)
}

// Commit implements store.Store. This node and its backup write concurrently. A write that is blocked on the disk
// continues in the background after Commit has returned, so that the calling role can stop in the meantime.
func (o *Owner) Commit(ctx context.Context, b *store.Batch) error {
	if err := o.deposedErr(); err != nil {
		return err
	}
	if err := b.Validate(); err != nil || b.Size() == 0 {
		return err
	}
	select {
	case o.commitSem <- struct{}{}:
	case <-o.done:
		return ErrOwnershipLost
	case <-ctx.Done():
		o.stepDown()
		return context.Cause(ctx)
	}
	b = b.Clone()
	result := make(chan error, 1)
	go func() { // exits with the commit; run waits for that by taking commitSem
		result <- o.commitWithPinnedView(ctx, b)
		<-o.commitSem
	}()
	select {
	case err := <-result:
		return err
	case <-o.done:
		return ErrOwnershipLost
	case <-ctx.Done():
		o.stepDown()
		return context.Cause(ctx)
	}
}

// commitWithPinnedView commits a batch, and hides it from reads until all required copies have it.
func (o *Owner) commitWithPinnedView(ctx context.Context, b *store.Batch) error {
	err := o.r.cfg.Local.PinView()
	if err != nil {
		return o.r.stopOnError(err)
	}
	defer o.r.cfg.Local.UnpinView()
	err = o.replicateAndWait(ctx, b)
	if err != nil {
		o.stepDown() // stepDown must precede UnpinView, so that nobody reads the batch.
	}
	return err
}

// replicateAndWait writes a batch locally and to the followers, and waits for the acknowledgments that are required.
func (o *Owner) replicateAndWait(ctx context.Context, b *store.Batch) error {
	if err := o.waitUntil(ctx, o.canCommitLocked); err != nil {
		return err
	}
	err := o.withWriteLock(func() error {
		from := o.r.meta.Version
		// A previous owner may have started a different commit with the same number. The random Tag tells the two apart.
		return o.appendCommit(ctx, b, store.Version{Commits: from.Commits + 1, Tag: rand.Uint64()})
	})
	if err != nil || o.r.cfg.Bugs.AckBeforeCopy { // Tests plant this bug to skip the wait for the backup.
		return err
	}
	return o.waitUntil(ctx, o.followersInSyncLocked)
}

// appendCommit queues a commit for the peers, and writes it to the local store. r.writeMu must be held.
func (o *Owner) appendCommit(ctx context.Context, b *store.Batch, to store.Version) error {
	commit := frame{frameHeader{Type: frameCommit, From: o.r.meta.Version, To: to}, b}
	o.r.updateAndNotify(func() {
		for _, p := range o.peers {
			p.enqueueLocked(commit)
		}
	})
	return o.r.applyCommit(ctx, commit)
}

// canCommitLocked reports whether a commit may start, which it may not while a follower lags too far behind. The first
// commit of a shard also waits for the candidate to become the backup. Otherwise a pipeline that finishes quickly could
// do all its work with only one copy of its state.
func (o *Owner) canCommitLocked() bool {
	for _, p := range o.peers {
		if p.stream.queuedBytes > maxQueuedBytes {
			return false
		}
	}
	g := o.r.group
	return o.r.meta.Version.Commits > 0 || g.Backup.Node != "" || g.Candidate == ""
}

// requiredStoreIDLocked returns the ID of the store on the given node that must have every commit, because it could take
// over in a failover. That is the backup's store, or that of a candidate which the owner may already have proposed to
// the Raft log as the backup. It returns 0 if the node has no such store.
func (o *Owner) requiredStoreIDLocked(node string) uint64 {
	g, meta := o.r.group, o.r.meta
	switch {
	case node == g.Backup.Node:
		return g.Backup.Store
	case node == g.Candidate && meta.Epoch == g.Epoch:
		// Before the owner proposes a candidate as the backup, it persists the candidate's store ID in meta.Promised. Until then
		// that field is 0.
		return meta.Promised
	}
	return 0
}

// followersInSyncLocked reports whether all required stores have the same version as the local one.
func (o *Owner) followersInSyncLocked() bool {
	for _, node := range []string{o.r.group.Backup.Node, o.r.group.Candidate} {
		var stream streamState
		if p := o.peers[node]; p != nil {
			stream = p.stream
		}
		required := o.requiredStoreIDLocked(node)
		// OldOwnerEmits is a planted bug, with which an owner continues alone when a follower is disconnected.
		if required == 0 || o.r.cfg.Bugs.OldOwnerEmits && stream.storeID == 0 {
			continue
		}
		if stream.storeID != required || stream.ackedVersion != o.r.meta.Version {
			return false
		}
	}
	return true
}

// run maintains a peer for each follower, and marks the owner as ready once they are in sync. It returns when the
// owner is deposed or ctx is done.
func (o *Owner) run(ctx context.Context) {
	var peers sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	var lastGroup Group
	var inSync bool
	hasWork := func() bool {
		inSync = !o.ready && o.followersInSyncLocked()
		return inSync || lastGroup != o.r.group
	}
	for o.waitUntil(ctx, hasWork) == nil {
		o.r.updateAndNotify(func() {
			lastGroup = o.r.group
			o.reconcilePeersLocked(ctx, &peers)
		})
		if inSync {
			// When a peer connects to its follower, it may find that the follower is one commit ahead. Until the owner is ready,
			// the peer copies that commit to the local store. Holding writeMu keeps it from doing so during this check.
			o.r.writeMu.Lock()
			o.r.updateAndNotify(func() { o.ready = o.followersInSyncLocked() })
			o.r.writeMu.Unlock()
		}
	}
	o.stepDown()
	cancel()
	peers.Wait()
	o.commitSem <- struct{}{} // Waits until the last commit has released the store, and blocks any further one.
}

// reconcilePeersLocked starts and stops peers until there is one for each follower in the group.
func (o *Owner) reconcilePeersLocked(ctx context.Context, peers *sync.WaitGroup) {
	g := o.r.group
	for node, p := range o.peers {
		if !g.isFollower(node) {
			p.stop()
			delete(o.peers, node)
		}
	}
	for _, node := range []string{g.Backup.Node, g.Candidate} {
		if node != "" && o.peers[node] == nil && o.deposedErr() == nil {
			ctx, stop := context.WithCancel(ctx)
			p := &peer{owner: o, replica: o.r, node: node, stop: stop}
			o.peers[node] = p
			peers.Go(func() { p.run(ctx) }) // exits when ctx is done
		}
	}
}

// stepDown deposes this owner, unless that has already happened.
func (o *Owner) stepDown() {
	o.r.updateAndNotify(func() {
		if o.r.owner == o {
			o.r.deposeLocked()
		}
	})
}

func (o *Owner) deposedErr() error {
	if wait.Poll(o.done) {
		return ErrOwnershipLost
	}
	return nil
}

// withWriteLock calls fn with r.writeMu held. If the owner is deposed, it returns ErrOwnershipLost instead.
func (o *Owner) withWriteLock(fn func() error) error {
	o.r.writeMu.Lock()
	defer o.r.writeMu.Unlock()
	if err := o.deposedErr(); err != nil {
		return err
	}
	return fn()
}

// waitUntil is like Replica.waitUntil, but also returns, with ErrOwnershipLost, when the owner is deposed.
func (o *Owner) waitUntil(ctx context.Context, cond func() bool) error {
	err := o.r.waitUntil(ctx, func() bool { return o.deposedErr() != nil || cond() })
	return cmp.Or(o.deposedErr(), err)
}
