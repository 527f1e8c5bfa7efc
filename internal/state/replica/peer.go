package replica

import (
	"bufio"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/state/store"
)

const (
	// followerTimeout is how long a follower, a replica other than the shard's owner, may make no progress before the owner
	// proposes to drop it. Other failures are noticed sooner: the orchestrator drops a dead node, and a follower with a
	// stalled disk rejects the owner's handshake. The timeout therefore mainly covers a network failure between just these
	// two nodes.
	followerTimeout = 15 * time.Second
	// watchdogChunkBytes is how much of a large frame must be sent to count as progress.
	watchdogChunkBytes = 256 << 10
	// minRedialDelay and maxRedialDelay bound the backoff between two attempts to open a stream to the follower. The minimum
	// is short, because an attempt may fail merely because the follower sees its assignment in the Raft log slightly later.
	minRedialDelay = 10 * time.Millisecond
	maxRedialDelay = 500 * time.Millisecond
	// copyChunkBytes is how much of the store is read at a time for a full copy. Commits are blocked during each read.
	copyChunkBytes = 1 << 20
	// maxQueuedBytes is how far a candidate may lag before it causes backpressure.
	maxQueuedBytes = 8 << 20
)

var (
	errWrongStore          = errors.New("its store is not the one recorded in the log")
	errOwnerOutdated       = errors.New("it has commits that this node has lost")
	errFollowerDiskStalled = errors.New("its disk is full or hangs")
)

// peer is the sender that runs on a shard's owner, and replicates the owner's commits to one follower: the shard's
// backup, or the candidate to become the backup. Owner and followers form the shard's group, which the Raft log records.
// For each stream that it opens, the peer does the following:
//
//  1. In the handshake, the owner sends a hello frame, and the follower replies with a welcome frame that has the
//     version of its store. From then on, the owner queues its commits for the follower.
//  2. If one side is a single commit ahead and still has that commit in memory, it passes the commit on. If the versions
//     differ in any other way, the peer sends a full copy, interleaved with the queued commits.
//  3. The peer forwards the queued commits. Once a candidate has caught up, it is proposed as the backup.
//
// A failed stream is redialed. After followerTimeout without progress, the peer proposes to drop the follower.
//
// "The write lock" is replica.writeMu, which is held during each write to the local store. withWriteLock acquires it.
type peer struct {
	owner   *Owner
	replica *Replica // the owner's own replica, on this node
	node    string   // the follower's node
	stop    context.CancelFunc

	// The fields below are used only by the goroutine of run.
	conn          io.ReadWriteCloser
	out           *bufio.Writer
	watchdog      *time.Timer // enforces followerTimeout; stopped while there is nothing to send
	redialBackoff wait.Backoff

	// The fields below are protected by replica.mu.
	stream   streamState
	proposal Change // the change to the group that this peer asks the Raft log for; valid only in the epoch that it names
}

// streamState is what a peer knows about its follower through the current stream. It is zero while there is no stream.
type streamState struct {
	storeID      uint64        // the ID of the follower's store
	ackedVersion store.Version // the version that the follower has stored durably
	queue        []frame       // the commits that have not been sent yet
	queuedBytes  int
}

// enqueueLocked queues a commit for the follower, if there is a stream whose handshake is complete.
func (p *peer) enqueueLocked(commit frame) {
	if p.stream.storeID != 0 {
		p.stream.queue = append(p.stream.queue, commit)
		p.stream.queuedBytes += commit.batch.Size()
	}
}

// drainQueue removes and returns the queued commits and their total size.
func (p *peer) drainQueue() (queue []frame, bytes int) {
	p.replica.updateAndNotify(func() {
		queue, bytes = p.stream.queue, p.stream.queuedBytes
		p.stream = streamState{storeID: p.stream.storeID, ackedVersion: p.stream.ackedVersion}
	})
	return queue, bytes
}

// run keeps the follower up to date until ctx is done.
func (p *peer) run(ctx context.Context) {
	p.redialBackoff = wait.Backoff{Min: minRedialDelay, Max: maxRedialDelay}
	for {
		attemptCtx, cancelAttempt := context.WithCancel(ctx)
		p.watchdog = time.AfterFunc(followerTimeout, cancelAttempt)
		var err error
		for attemptCtx.Err() == nil {
			err = p.runStream(attemptCtx)
			p.replica.updateAndNotify(func() { p.stream = streamState{} })
			_ = wait.Sleep(attemptCtx, p.redialBackoff.Next()) // The loop condition checks attemptCtx.
		}
		p.watchdog.Stop()
		if ctx.Err() != nil {
			return
		}
		p.replica.cfg.Log.Warn("state replication is making no progress", "peer", p.node, "err", err)
		p.replica.updateAndNotify(p.proposeDropLocked)
	}
}

// proposeDropLocked requests that the follower be dropped from the group, unless the follower is known to have
// commits that the owner has lost.
func (p *peer) proposeDropLocked() {
	if p.proposal.Kind == StateLost {
		return
	}
	p.proposal = Change{DropFollower, p.replica.group.Epoch, Member{p.node, p.owner.requiredStoreIDLocked(p.node)}}
}

// runStream dials the follower, and replicates over that stream until it fails.
func (p *peer) runStream(ctx context.Context) error {
	conn, err := p.replica.cfg.Dial(ctx, p.node)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	p.conn = conn
	p.out = bufio.NewWriter(p)
	needsCopy, err := p.handshake(ctx)
	if err == nil && needsCopy {
		err = p.sendFullCopy()
	}
	for err == nil {
		err = p.forwardCommits(ctx)
	}
	return err
}

// handshake exchanges versions with the follower, and reports whether the follower needs a full copy. After it has
// succeeded, commits are queued for the follower.
func (p *peer) handshake(ctx context.Context) (needsCopy bool, err error) {
	r := p.replica
	r.mu.Lock()
	// The header fields depend on the type of frame. In a hello, Number is the owner's epoch, and To is its version.
	hello := frame{frameHeader: frameHeader{Type: frameHello, Number: r.group.Epoch, To: r.meta.Version}}
	err = p.owner.deposedErr() // The hello must carry an epoch in which this node is the owner.
	r.mu.Unlock()
	if err != nil {
		return false, err
	}
	if err := hello.writeTo(p.conn); err != nil {
		return false, err
	}
	welcome, err := readFrame(p.conn)
	switch {
	case err != nil:
		return false, err
	case welcome.Type == frameReject:
		// The follower's disk is full or hung, so propose to drop it. If the owner's own disk hangs too, the follower should
		// stay. Taking the write lock first ensures that: the hung write holds the lock, so this call blocks.
		return false, p.owner.withWriteLock(func() error {
			r.updateAndNotify(p.proposeDropLocked)
			return errFollowerDiskStalled
		})
	case welcome.Type != frameWelcome:
		return false, errProtocol
	}
	err = p.owner.withWriteLock(func() (err error) {
		var adoptCommit bool
		r.updateAndNotify(func() { adoptCommit, err = p.validateFollowerLocked(welcome) })
		if adoptCommit {
			err = p.owner.appendCommit(ctx, welcome.batch, welcome.To)
		}
		if err != nil {
			return err
		}
		r.updateAndNotify(func() {
			p.stream = streamState{storeID: welcome.Number, ackedVersion: welcome.To} // The welcome carries the follower's store ID and version.
			if r.lastCommit.isCommitBetween(welcome.To, r.meta.Version) {
				p.enqueueLocked(r.lastCommit)
			} else {
				needsCopy = welcome.To != r.meta.Version
			}
		})
		return nil
	})
	return needsCopy, err
}

// validateFollowerLocked checks the welcome of a follower that could take over if this owner failed. It reports whether
// the owner must adopt a commit that only the follower has, as happens after owner and backup were swapped. That commit
// was never reported as successful, so it could be undone, but that would require a full copy.
//
// In a welcome, Number is the ID of the follower's store, and To is its version. If Size is not 0, the welcome also
// carries the commit that led from version From to version To.
func (p *peer) validateFollowerLocked(welcome frame) (adopt bool, err error) {
	local := p.replica.meta.Version
	// required is the ID of the store on the follower's node that must have every commit, or 0 if there is no such store.
	switch required := p.owner.requiredStoreIDLocked(p.node); {
	case required == 0: // This follower cannot take over yet, so its content does not matter.
		return false, nil
	case required != welcome.Number:
		p.proposeDropLocked()
		return false, errWrongStore
	case welcome.To.Commits > local.Commits+1: // This node's files were damaged, or replaced by older ones.
		p.proposal = Change{StateLost, p.replica.group.Epoch, p.replica.self}
		return false, errOwnerOutdated
	}
	p.proposal = Change{}
	// The owner becomes ready once it knows that the backup has the same content. The role may then use the store, so it is
	// too late to adopt a commit.
	return !p.owner.ready && welcome.Size > 0 && welcome.From == local, nil
}

// sendFullCopy sends the entire store, without taking a snapshot. Each chunk is sent after the commits that
// preceded its read, so the follower ends up with the same content as the owner.
func (p *peer) sendFullCopy() error {
	frames := []frame{{frameHeader: frameHeader{Type: frameCopyBegin}}}
	var from []byte
	for {
		var version store.Version
		err := p.owner.withWriteLock(func() error {
			commits, bytes := p.drainQueue()
			// Commits may keep adding keys at the end of the store. So that the copy still reaches that end, the chunk is enlarged
			// by twice the size of the commits that were queued since the previous chunk.
			chunk, next, err := p.replica.cfg.Local.ReadChunk(from, copyChunkBytes+2*min(bytes, maxQueuedBytes))
			frames = append(append(frames, commits...), frame{frameHeader{Type: frameCopyChunk}, chunk})
			from = next
			version = p.replica.meta.Version
			return p.replica.stopOnError(err)
		})
		if err != nil {
			return err
		}
		if from == nil {
			return p.sendAndRecordVersion(append(frames, frame{frameHeader: frameHeader{Type: frameCopyEnd, To: version}}))
		}
		if err := p.sendAndWait(frames); err != nil {
			return err
		}
		frames = nil
	}
}

// forwardCommits waits for queued commits and sends them. If the follower is the candidate, it also proposes it as
// the backup.
func (p *peer) forwardCommits(ctx context.Context) error {
	var promotion Change
	var shouldPromote bool
	p.watchdog.Stop()
	err := p.owner.waitUntil(ctx, func() bool {
		promotion = Change{CopyComplete, p.replica.group.Epoch, Member{p.node, p.stream.storeID}}
		shouldPromote = p.replica.group.Candidate == p.node && p.proposal != promotion
		return shouldPromote || len(p.stream.queue) > 0 || p.hasWrongStoreLocked()
	})
	p.watchdog.Reset(followerTimeout)
	if err != nil {
		return err
	}
	p.replica.mu.Lock()
	wrongStore := p.hasWrongStoreLocked()
	p.replica.mu.Unlock()
	if wrongStore {
		return errWrongStore
	}
	// The candidate must have every commit before it is proposed as the backup. Commits after persistPromotion wait for its
	// ack, and the earlier ones are in the queue that is sent below.
	if shouldPromote {
		if err := p.owner.withWriteLock(func() error { return p.persistPromotion(ctx, promotion) }); err != nil {
			return err
		}
	}
	commits, _ := p.drainQueue()
	if err := p.sendAndRecordVersion(commits); err != nil {
		return err
	}
	if shouldPromote {
		p.replica.updateAndNotify(func() { p.proposal = promotion })
	}
	return nil
}

// hasWrongStoreLocked reports whether the log names a different store on the follower's node than the one on this
// stream.
func (p *peer) hasWrongStoreLocked() bool {
	required := p.owner.requiredStoreIDLocked(p.node)
	return required != 0 && required != p.stream.storeID
}

// persistPromotion durably records that the candidate may become the backup. From then on, every commit waits for
// the candidate. The record must be durable because the proposal may be applied after this node has crashed.
// The caller must hold the write lock.
func (p *peer) persistPromotion(ctx context.Context, promotion Change) error {
	meta := p.replica.meta
	if promotion.Epoch < meta.Epoch { // A later epoch is already stored, possibly with another candidate.
		return errStaleEpoch
	}
	meta.Epoch = promotion.Epoch
	meta.Promised = promotion.Member.Store // the store that may become the backup
	// Write an empty batch, to store only meta. afterWrite reloads replica.meta, and stops the replica on an error.
	return p.replica.afterWrite(p.replica.cfg.Local.Write(ctx, new(store.Batch), meta))
}

// sendAndRecordVersion sends frames like sendAndWait, and then records that the follower has the version of the last frame.
func (p *peer) sendAndRecordVersion(frames []frame) error {
	if err := p.sendAndWait(frames); err != nil || len(frames) == 0 {
		return err
	}
	p.replica.updateAndNotify(func() { p.stream.ackedVersion = frames[len(frames)-1].To })
	return nil
}

// sendAndWait sends frames, and waits until the follower has applied them.
func (p *peer) sendAndWait(frames []frame) error {
	for _, f := range append(frames, frame{frameHeader: frameHeader{Type: frameFlush}}) {
		if err := f.writeTo(p.out); err != nil {
			return err
		}
	}
	if err := p.out.Flush(); err != nil {
		return err
	}
	if _, err := expectFrame(p.conn, frameFlush); err != nil {
		return err
	}
	p.watchdog.Reset(followerTimeout)
	p.redialBackoff.Reset()
	return nil
}

// Write writes to the stream in chunks, and resets the watchdog after each full chunk. So a large frame on a slow
// network does not time out.
func (p *peer) Write(b []byte) (written int, _ error) {
	for chunk := range slices.Chunk(b, watchdogChunkBytes) {
		n, err := p.conn.Write(chunk)
		written += n
		if err != nil {
			return written, err
		}
		if n == watchdogChunkBytes {
			p.watchdog.Reset(followerTimeout)
		}
	}
	return written, nil
}
