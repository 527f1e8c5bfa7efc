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
	// patience is how long a follower may make no progress before the owner asks the log to drop it. The orchestrator drops a dead
	// node sooner, and a node with a sick disk refuses, so this is mainly for a network that fails between the two alone.
	patience = 15 * time.Second
	// progressBytes is how much of a large frame counts as progress when it is sent.
	progressBytes = 256 << 10
	// redialMin and redialMax bound the pauses between two streams. A follower may learn of its part a little later than the owner.
	redialMin = 10 * time.Millisecond
	redialMax = 500 * time.Millisecond
	// pieceBytes is how much of a copy is read at a time, while commits wait.
	pieceBytes = 1 << 20
	// queueBytesMax is how far a candidate may lag before it causes backpressure.
	queueBytesMax = 8 << 20
)

var (
	errOtherStore = errors.New("it has another store than the log names")
	errOutdated   = errors.New("it has commits that this node has lost")
	errRefused    = errors.New("its disk is full or hangs")
)

// peer sends an owner's commits to one follower.
type peer struct {
	o    *Owner
	r    *Replica
	node string
	stop context.CancelFunc

	// These belong to run.
	conn     io.ReadWriteCloser
	out      *bufio.Writer
	watchdog *time.Timer // runs while the follower is waited for
	redial   wait.Backoff

	// The replica's mu guards these.
	link  link
	wants Change // counts only in its epoch
}

// link is what is known by one stream. It is zero while there is none.
type link struct {
	store       uint64        // the follower's ID
	has         store.Version // what it has durably
	queue       []frame       // the commits that are yet to be sent
	queuedBytes int
}

func (p *peer) pushLocked(commit frame) {
	if p.link.store != 0 {
		p.link.queue = append(p.link.queue, commit)
		p.link.queuedBytes += commit.batch.Size()
	}
}

// take empties the queue.
func (p *peer) take() (queue []frame, bytes int) {
	p.r.change(func() {
		queue, bytes = p.link.queue, p.link.queuedBytes
		p.link = link{store: p.link.store, has: p.link.has}
	})
	return queue, bytes
}

// run keeps the follower up to date until ctx ends.
func (p *peer) run(ctx context.Context) {
	p.redial = wait.Backoff{Min: redialMin, Max: redialMax}
	for {
		patient, giveUp := context.WithCancel(ctx)
		p.watchdog = time.AfterFunc(patience, giveUp)
		var err error
		for patient.Err() == nil {
			err = p.stream(patient)
			p.r.change(func() { p.link = link{} })
			_ = wait.Sleep(patient, p.redial.Next()) // The loop ends if patient has.
		}
		p.watchdog.Stop()
		if ctx.Err() != nil {
			return
		}
		p.r.cfg.Log.Warn("a copy of state makes no progress", "peer", p.node, "err", err)
		p.r.change(p.dropLocked)
	}
}

// dropLocked wants the follower dropped, unless it is known to have more than the owner.
func (p *peer) dropLocked() {
	if p.wants.Kind == StateLost {
		return
	}
	p.wants = Change{DropFollower, p.r.group.Epoch, Member{p.node, p.o.neededLocked(p.node)}}
}

// stream uses one stream until it fails.
func (p *peer) stream(ctx context.Context) error {
	conn, err := p.r.cfg.Dial(ctx, p.node)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	p.conn = conn
	p.out = bufio.NewWriter(p)
	differs, err := p.greet(ctx)
	if err == nil && differs {
		err = p.copy()
	}
	for err == nil {
		err = p.forward(ctx)
	}
	return err
}

// greet learns what the follower has, and reports whether it needs a copy. From then on, commits are queued for it.
func (p *peer) greet(ctx context.Context) (differs bool, err error) {
	r := p.r
	r.mu.Lock()
	hello := frame{head: head{Type: frameHello, Number: r.group.Epoch, To: r.meta.Version}}
	err = p.o.err() // The epoch must be one in which this node is the owner.
	r.mu.Unlock()
	if err != nil {
		return false, err
	}
	if err := hello.write(p.conn); err != nil {
		return false, err
	}
	welcome, err := readFrame(p.conn)
	switch {
	case err != nil:
		return false, err
	case welcome.Type == frameRefuse:
		return false, p.o.exclusive(func() error { // So an owner whose own write waits keeps its follower.
			r.change(p.dropLocked)
			return errRefused
		})
	case welcome.Type != frameWelcome:
		return false, errProtocol
	}
	err = p.o.exclusive(func() (err error) {
		var adopt bool
		r.change(func() { adopt, err = p.judgeLocked(welcome) })
		if adopt {
			err = p.o.append(ctx, welcome.batch, welcome.To)
		}
		if err != nil {
			return err
		}
		r.change(func() {
			p.link = link{store: welcome.Number, has: welcome.To}
			if r.last.leads(welcome.To, r.meta.Version) {
				p.pushLocked(r.last)
			} else {
				differs = welcome.To != r.meta.Version
			}
		})
		return nil
	})
	return differs, err
}

// judgeLocked checks a follower that the log may promote. It reports whether the owner takes over a commit that only the follower has,
// as after a swap. That commit never returned, but to undo it would take a copy.
func (p *peer) judgeLocked(welcome frame) (adopt bool, err error) {
	own := p.r.meta.Version
	switch needed := p.o.neededLocked(p.node); {
	case needed == 0:
		return false, nil
	case needed != welcome.Number:
		p.dropLocked()
		return false, errOtherStore
	case welcome.To.Commits > own.Commits+1: // This node's files were damaged, or replaced by older ones.
		p.wants = Change{StateLost, p.r.group.Epoch, p.r.self}
		return false, errOutdated
	}
	p.wants = Change{}
	return !p.o.ready && welcome.Size > 0 && welcome.From == own, nil
}

// copy sends the whole store. Each piece follows the commits that were made before it was read, so the follower ends with the same content.
func (p *peer) copy() error {
	frames := []frame{{head: head{Type: frameBegin}}}
	var from []byte
	for {
		var version store.Version
		err := p.o.exclusive(func() error {
			commits, bytes := p.take()
			piece, next, err := p.r.cfg.Local.ReadChunk(from, pieceBytes+2*min(bytes, queueBytesMax)) // It outruns commits that append.
			frames = append(append(frames, commits...), frame{head{Type: framePiece}, piece})
			from = next
			version = p.r.meta.Version
			return p.r.fail(err)
		})
		if err != nil {
			return err
		}
		if from == nil {
			return p.deliver(append(frames, frame{head: head{Type: frameEnd, To: version}}))
		}
		if err := p.exchange(frames); err != nil {
			return err
		}
		frames = nil
	}
}

// forward waits for commits and sends them. It also has a candidate made the backup.
func (p *peer) forward(ctx context.Context) error {
	var copied Change
	var promotes bool
	p.watchdog.Stop()
	err := p.o.await(ctx, func() bool {
		copied = Change{CopyComplete, p.r.group.Epoch, Member{p.node, p.link.store}}
		promotes = p.r.group.Candidate == p.node && p.wants != copied
		return promotes || len(p.link.queue) > 0 || p.replacedLocked()
	})
	p.watchdog.Reset(patience)
	if err != nil {
		return err
	}
	p.r.mu.Lock()
	replaced := p.replacedLocked()
	p.r.mu.Unlock()
	if replaced {
		return errOtherStore
	}
	if promotes { // Commits after the promise wait for the candidate, and those before it are in the queue.
		if err := p.o.exclusive(func() error { return p.promise(ctx, copied) }); err != nil {
			return err
		}
	}
	commits, _ := p.take()
	if err := p.deliver(commits); err != nil {
		return err
	}
	if promotes {
		p.r.change(func() { p.wants = copied })
	}
	return nil
}

// replacedLocked reports whether the log names another store than the stream leads to.
func (p *peer) replacedLocked() bool {
	needed := p.o.neededLocked(p.node)
	return needed != 0 && needed != p.link.store
}

// promise stores that the candidate may become the backup. The caller holds writing.
func (p *peer) promise(ctx context.Context, copied Change) error {
	meta := p.r.meta
	if copied.Epoch < meta.Epoch { // A later candidate has the promise.
		return errStale
	}
	meta.Epoch = copied.Epoch
	meta.Promised = copied.Member.Store
	return p.r.written(p.r.cfg.Local.Write(ctx, new(store.Batch), meta))
}

// deliver is exchange for frames that leave the follower with the version of the last.
func (p *peer) deliver(frames []frame) error {
	if err := p.exchange(frames); err != nil || len(frames) == 0 {
		return err
	}
	p.r.change(func() { p.link.has = frames[len(frames)-1].To })
	return nil
}

// exchange sends frames, and waits until the follower has applied them.
func (p *peer) exchange(frames []frame) error {
	for _, f := range append(frames, frame{head: head{Type: frameFlush}}) {
		if err := f.write(p.out); err != nil {
			return err
		}
	}
	if err := p.out.Flush(); err != nil {
		return err
	}
	if _, err := expect(p.conn, frameFlush); err != nil {
		return err
	}
	p.watchdog.Reset(patience)
	p.redial.Reset()
	return nil
}

// Write writes to the stream, and keeps the watchdog from ending a large frame on a slow network.
func (p *peer) Write(b []byte) (written int, _ error) {
	for part := range slices.Chunk(b, progressBytes) {
		n, err := p.conn.Write(part)
		written += n
		if err != nil {
			return written, err
		}
		if n == progressBytes {
			p.watchdog.Reset(patience)
		}
	}
	return written, nil
}
