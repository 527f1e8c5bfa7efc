package replica

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"sync"

	"weir/internal/state/store"
)

// ErrDeposed says that an Owner is done. Its user discards what it holds in memory, and calls Own again.
var ErrDeposed = errors.New("this node no longer owns the state")

// Owner is the store.Store of a shard for as long as nobody else can have changed it. It outlasts changes of backup and candidate.
type Owner struct {
	r    *Replica
	done chan struct{}
	turn chan struct{} // is full during a commit

	// The replica's mu guards these.
	ready bool // The backup has agreed, so the content may be read.
	peers map[string]*peer
}

func newOwner(r *Replica) *Owner {
	return &Owner{r: r, done: make(chan struct{}), turn: make(chan struct{}, 1), peers: make(map[string]*peer)}
}

// Done is closed when another node owns the shard, a commit was given up, or the replica has ended.
func (o *Owner) Done() <-chan struct{} { return o.done }

// Get implements store.Store.
func (o *Owner) Get(key []byte) ([]byte, bool, error) {
	value, found, err := o.r.cfg.Local.Get(key)
	if err := cmp.Or(o.err(), o.r.fail(err)); err != nil { // A check before the read would not cover it.
		return nil, false, err
	}
	return value, found, nil
}

// Scan implements store.Store.
func (o *Owner) Scan(from, to []byte, yield func(key, value []byte) bool) error {
	err := o.r.cfg.Local.Scan(from, to, func(key, value []byte) bool { return o.err() == nil && yield(key, value) })
	return cmp.Or(o.err(), o.r.fail(err))
}

// Commit implements store.Store. This node and its backup write at the same time. A write that waits for the disk outlasts
// the call, so that a role can end meanwhile.
func (o *Owner) Commit(ctx context.Context, b *store.Batch) error {
	if err := cmp.Or(o.err(), b.Validate()); err != nil || b.Size() == 0 {
		return err
	}
	select {
	case o.turn <- struct{}{}:
	case <-o.done:
		return ErrDeposed
	case <-ctx.Done():
		o.resign()
		return context.Cause(ctx)
	}
	b = b.Clone()
	result := make(chan error, 1)
	go func() { // It ends with the commit, and lead waits for its turn.
		result <- o.commitUnseen(ctx, b)
		<-o.turn
	}()
	select {
	case err := <-result:
		return err
	case <-o.done:
		return ErrDeposed
	case <-ctx.Done():
		o.resign()
		return context.Cause(ctx)
	}
}

// commitUnseen hides a batch from reads until all copies have it.
func (o *Owner) commitUnseen(ctx context.Context, b *store.Batch) error {
	err := o.r.cfg.Local.PinView()
	if err != nil {
		return o.r.fail(err)
	}
	defer o.r.cfg.Local.UnpinView()
	err = o.commit(ctx, b)
	if err != nil {
		o.resign() // This comes before the Release, so that nobody reads the batch.
	}
	return err
}

func (o *Owner) commit(ctx context.Context, b *store.Batch) error {
	if err := o.await(ctx, o.admitsLocked); err != nil {
		return err
	}
	err := o.exclusive(func() error {
		from := o.r.meta.Version
		return o.append(ctx, b, store.Version{Commits: from.Commits + 1, Tag: rand.Uint64()})
	})
	if err != nil || o.r.cfg.Bugs.AckBeforeCopy {
		return err
	}
	return o.await(ctx, o.agreedLocked)
}

// append queues a commit for the peers, and writes it to the store. The caller holds writing.
func (o *Owner) append(ctx context.Context, b *store.Batch, to store.Version) error {
	commit := frame{head{Type: frameCommit, From: o.r.meta.Version, To: to}, b}
	o.r.change(func() {
		for _, p := range o.peers {
			p.pushLocked(commit)
		}
	})
	return o.r.apply(ctx, commit)
}

// admitsLocked reports whether a commit may begin. The first waits for a candidate, so that even a short run has two copies.
func (o *Owner) admitsLocked() bool {
	for _, p := range o.peers {
		if p.link.queuedBytes > queueBytesMax {
			return false
		}
	}
	g := o.r.group
	return o.r.meta.Version.Commits > 0 || g.Backup.Node != "" || g.Candidate == ""
}

// neededLocked returns the store on a node that must have each commit, since the log may promote it; 0: there is none.
func (o *Owner) neededLocked(node string) uint64 {
	g, meta := o.r.group, o.r.meta
	switch {
	case node == g.Backup.Node:
		return g.Backup.Store
	case node == g.Candidate && meta.Epoch == g.Epoch:
		return meta.Promised
	}
	return 0
}

// agreedLocked reports whether all needed stores have the content of this one.
func (o *Owner) agreedLocked() bool {
	for _, node := range []string{o.r.group.Backup.Node, o.r.group.Candidate} {
		var l link
		if p := o.peers[node]; p != nil {
			l = p.link
		}
		needed := o.neededLocked(node)
		if needed == 0 || o.r.cfg.Bugs.OldOwnerEmits && l.store == 0 {
			continue
		}
		if l.store != needed || l.has != o.r.meta.Version {
			return false
		}
	}
	return true
}

// lead keeps a peer for each follower, until the owner is deposed or ctx ends.
func (o *Owner) lead(ctx context.Context) {
	var peers sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	var seen Group
	var agreed bool
	due := func() bool {
		agreed = !o.ready && o.agreedLocked()
		return agreed || seen != o.r.group
	}
	for o.await(ctx, due) == nil {
		o.r.change(func() {
			seen = o.r.group
			o.regroupLocked(ctx, &peers)
		})
		if agreed {
			o.r.writing.Lock() // No peer is adopting a commit meanwhile.
			o.r.change(func() { o.ready = o.agreedLocked() })
			o.r.writing.Unlock()
		}
	}
	o.resign()
	cancel()
	peers.Wait()
	o.turn <- struct{}{} // The last commit has released the store, and none follows.
}

func (o *Owner) regroupLocked(ctx context.Context, peers *sync.WaitGroup) {
	g := o.r.group
	for node, p := range o.peers {
		if !g.follows(node) {
			p.stop()
			delete(o.peers, node)
		}
	}
	for _, node := range []string{g.Backup.Node, g.Candidate} {
		if node != "" && o.peers[node] == nil && o.err() == nil {
			ctx, stop := context.WithCancel(ctx)
			p := &peer{o: o, r: o.r, node: node, stop: stop}
			o.peers[node] = p
			peers.Go(func() { p.run(ctx) }) // It ends with ctx.
		}
	}
}

func (o *Owner) resign() {
	o.r.change(func() {
		if o.r.owner == o {
			o.r.deposeLocked()
		}
	})
}

func (o *Owner) err() error {
	select {
	case <-o.done:
		return ErrDeposed
	default:
		return nil
	}
}

// exclusive calls do while it holds writing, unless the owner is deposed.
func (o *Owner) exclusive(do func() error) error {
	o.r.writing.Lock()
	defer o.r.writing.Unlock()
	if err := o.err(); err != nil {
		return err
	}
	return do()
}

// await is that of the replica, and also ends when the owner is deposed.
func (o *Owner) await(ctx context.Context, done func() bool) error {
	err := o.r.await(ctx, func() bool { return o.err() != nil || done() })
	return cmp.Or(o.err(), err)
}
