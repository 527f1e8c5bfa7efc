// Package replica keeps the store of a shard on two nodes, by primary and backup. ../DESIGN.md has the invariants.
//
//	Commit ──> Owner ──> this node's store
//	             └──> peer ── a stream ──> Serve ──> the store of the backup or the candidate
//
// It never decides who owns a shard: the log does. Run has one goroutine that proposes changes to the log, one that leads while this
// node is the owner, and one for each peer.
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
	// proposeMin and proposeMax bound the pauses between two proposals of one change.
	proposeMin = 200 * time.Millisecond
	proposeMax = 2 * time.Second
	// proposeTimeout ends a proposal to a leader that has gone.
	proposeTimeout = 5 * time.Second
)

// Config connects a replica to its store, its peers and the log. All but Log and Bugs are needed.
type Config struct {
	Node  string
	Local *store.Local
	// Dial opens a stream to Serve of the same shard on another node. Its Close must unblock Read and Write, and may be called twice.
	Dial func(ctx context.Context, node string) (io.ReadWriteCloser, error)
	// Propose offers a change to the log. It is repeated until Update brings another epoch.
	Propose func(context.Context, Change) error
	Log     *slog.Logger // nil = discard
	Bugs    InjectedBugs
}

// InjectedBugs are planted to show that a checker finds them.
type InjectedBugs struct {
	AckBeforeCopy bool // A commit does not wait for the backup.
	OldOwnerEmits bool // An owner that is cut off or replaced continues alone.
}

// Replica is this node's part in the group of one shard. It is safe for concurrent use.
type Replica struct {
	cfg  Config
	self Member

	writing store.ChanMutex // is held while the store is written, but never while the network is waited for; it is taken before mu
	last    frame           // the latest commit, for a replica that lacks only that
	session *session        // the only stream that may write to the store; nil: none

	mu      sync.Mutex // also guards the Owner and its peers
	group   Group
	meta    store.ReplicaMeta // is what the store has; it changes under both locks
	owner   *Owner            // nil: this node does not lead
	err     error             // why the replica has ended
	changed chan struct{}     // is closed and replaced at each change
}

// New returns a replica that is idle until Update names it.
func New(cfg Config) *Replica {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	return &Replica{
		cfg: cfg, self: Member{cfg.Node, cfg.Local.ID()}, writing: store.NewChanMutex(), meta: cfg.Local.Meta(), changed: make(chan struct{}),
	}
}

// Run does what the group asks of this node, until ctx ends or the disk fails. It returns the cause.
func (r *Replica) Run(ctx context.Context) error {
	var proposer sync.WaitGroup
	defer proposer.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	proposer.Go(func() { r.propose(ctx) }) // It ends with ctx.
	for {
		if err := r.await(ctx, r.ownsLocked); err != nil {
			return r.fail(err)
		}
		if o := r.takeOver(ctx); o != nil {
			o.lead(ctx)
		}
	}
}

// Update tells the replica what the log says. It ignores older epochs, and need not see each.
func (r *Replica) Update(g Group) {
	r.change(func() {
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

// AwaitOwnership waits until this node is the owner and its backup has the same content. It returns the same Owner until that is done.
func (r *Replica) AwaitOwnership(ctx context.Context) (*Owner, error) {
	var o *Owner
	err := r.await(ctx, func() bool {
		o = r.owner
		return o != nil && o.ready
	})
	if err != nil {
		return nil, err
	}
	return o, nil
}

// ownsLocked reports whether this node is the owner, by a view of the log that is not known to be stale.
func (r *Replica) ownsLocked() bool { return r.group.Owner == r.self && r.group.Epoch >= r.meta.Epoch }

// takeOver shuts out earlier owners. It returns nil if this node is not the owner after all.
func (r *Replica) takeOver(ctx context.Context) (o *Owner) {
	r.writing.Lock()
	defer r.writing.Unlock()
	var epoch uint64
	r.change(func() {
		if r.ownsLocked() {
			o = newOwner(r)
			r.owner = o
			epoch = r.group.Epoch
		}
	})
	if o == nil {
		return nil
	}
	r.admit(nil)
	if r.enter(ctx, epoch) != nil || r.fail(r.cfg.Local.ClearStaging(ctx)) != nil {
		return nil
	}
	return o
}

// enter stores an epoch, unless the store has it. The caller holds writing.
func (r *Replica) enter(ctx context.Context, epoch uint64) error {
	if epoch == r.meta.Epoch {
		return nil
	}
	return r.written(r.cfg.Local.Write(ctx, new(store.Batch), store.ReplicaMeta{Epoch: epoch, Version: r.meta.Version}))
}

// apply writes a commit to the store. The caller holds writing.
func (r *Replica) apply(ctx context.Context, commit frame) error {
	meta := r.meta
	meta.Version = commit.To
	r.last = commit
	return r.written(r.cfg.Local.Write(ctx, commit.batch, meta))
}

// written takes note of the result of a write to the store. The caller holds writing.
func (r *Replica) written(err error) error {
	meta := r.cfg.Local.Meta()
	r.change(func() { r.meta = meta })
	return r.fail(err)
}

// propose offers the log each change that this node wants, until ctx ends.
func (r *Replica) propose(ctx context.Context) {
	var last, want Change
	pause := wait.Backoff{Min: proposeMin, Max: proposeMax}
	wants := func() bool {
		want = r.wantedLocked()
		return want != Change{}
	}
	for r.await(ctx, wants) == nil {
		if want != last {
			pause.Reset()
		}
		last = want
		try, cancel := context.WithTimeout(ctx, proposeTimeout)
		err := r.cfg.Propose(try, want)
		cancel()
		if err != nil && !errors.Is(err, context.Canceled) {
			r.cfg.Log.Debug("a change of copies will be proposed again", "epoch", want.Epoch, "err", err)
		}
		idle, cancel := context.WithTimeout(ctx, pause.Next())
		_ = r.await(idle, func() bool { return r.wantedLocked() != last }) // The loop ends if ctx has.
		cancel()
	}
}

// wantedLocked returns the change that this node wants; zero: none.
func (r *Replica) wantedLocked() Change {
	g := r.group
	if g.Owner == (Member{Node: r.self.Node}) {
		return Change{BindStore, g.Epoch, r.self}
	}
	for _, m := range []Member{g.Owner, g.Backup} {
		if m.Node == r.self.Node && m != r.self {
			return Change{StateLost, g.Epoch, m}
		}
	}
	// The log refuses this if it has gone on. If it has not, the owner of another log has written to the store, as after a recovery.
	if g.Owner == r.self && g.Epoch < r.meta.Epoch {
		return Change{StateLost, g.Epoch, r.self}
	}
	if r.owner == nil {
		return Change{}
	}
	for _, node := range []string{g.Backup.Node, g.Candidate} {
		if p := r.owner.peers[node]; p != nil && p.wants.Kind != 0 && p.wants.Epoch == g.Epoch {
			return p.wants
		}
	}
	return Change{}
}

func (r *Replica) deposeLocked() {
	if r.owner != nil {
		close(r.owner.done)
		r.owner = nil
	}
}

// fail ends the replica unless err is nil, and returns err.
func (r *Replica) fail(err error) error {
	if err != nil {
		r.change(func() {
			r.err = cmp.Or(r.err, err)
			r.deposeLocked()
		})
	}
	return err
}

// change calls do under mu, and wakes all who wait.
func (r *Replica) change(do func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	do()
	close(r.changed)
	r.changed = make(chan struct{})
}

// await returns nil when done, which is called under mu, reports true. It returns an error when ctx or the replica has ended.
func (r *Replica) await(ctx context.Context, done func() bool) error {
	for ctx.Err() == nil {
		r.mu.Lock()
		err, changed := r.err, r.changed
		over := err != nil || done()
		r.mu.Unlock()
		if over {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}
