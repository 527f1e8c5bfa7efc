package operator

import (
	"context"
	"io"
	"sync"

	"weir/internal/base/wait"
	"weir/internal/state/store"
	"weir/stream"
)

// maxUnreadBytes is how much committed output may wait to be read from the outbox before the operator blocks. It is
// twice the size of the largest batch that a sink writes.
//
// Output that has been read but not acked does not count. The limit on unacked records already bounds it. Besides, a sink
// that buffers may need more records before it acks, and would never get them if the operator blocked.
const maxUnreadBytes = 8 << 20

// outbox tracks the queue of an operator's output. The operator commits entries to the store together with its state. A
// reader, which acts as a tap within the operator's role, reads them from the store and sends them downstream.
//
// The outbox holds no entries itself. It records how far they have been committed, read, acked and deleted, applies
// backpressure to the operator, and wakes the reader. Entries are numbered from 0.
type outbox struct {
	readable    chan struct{} // signals the reader
	spaceFreed  chan struct{} // signals the operator
	acksChanged chan struct{} // signals runAckLoop

	mu            sync.Mutex
	committedUpTo uint64       // all entries below this number are committed
	readUpTo      uint64       // all entries below this number have been read
	ackedUpTo     uint64       // all entries below this number are acked
	deletedUpTo   uint64       // all entries below this number may have been deleted
	flushUpTo     uint64       // the reader requests a downstream flush when it gets here (see requestFlush); 0 means no request
	complete      bool         // the input has ended, and all its output is committed
	unreadPages   []pageInfo   // the pages that were committed since the outbox was opened, and are not completely read
	unreadBytes   int          // the total size of unreadPages
	delayedAcks   []delayedAck // in order of their end
}

// pageInfo describes a page: consecutive entries that are stored under one key.
type pageInfo struct {
	end   uint64 // the number that follows the page's last entry
	bytes int
}

// delayedAck is an ack of input records that is sent once all entries below end are acked. An operator delays its acks in
// this way if its store may be lost, and with it the output.
type delayedAck struct {
	end uint64
	ack func()
}

func openOutbox(st store.Store) (*outbox, error) {
	next, _, err := st.Get([]byte{keyNextEntry}) // the number of the next entry, as of the last commit
	return &outbox{committedUpTo: entriesBefore(next), readable: make(chan struct{}, 1), spaceFreed: make(chan struct{}, 1), acksChanged: make(chan struct{}, 1)}, err
}

// awaitCapacity blocks until less than maxUnreadBytes of output is unread, or ctx is done.
func (o *outbox) awaitCapacity(ctx context.Context) error {
	for {
		if bytes, _ := o.unreadOutput(); bytes < maxUnreadBytes {
			return context.Cause(ctx)
		}
		if err := wait.For(ctx, o.spaceFreed); err != nil {
			return err
		}
	}
}

// unreadOutput returns how many of the bytes committed since the outbox was opened are unread, and whether any entry is
// unread, including those from before it was opened.
func (o *outbox) unreadOutput() (bytes int, hasUnread bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.unreadBytes, o.readUpTo < o.committedUpTo
}

// addCommitted records newly committed pages, and wakes the reader.
func (o *outbox) addCommitted(pages []pageInfo) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range pages {
		o.unreadPages = append(o.unreadPages, p)
		o.unreadBytes += p.bytes
		o.committedUpTo = p.end
		wait.Notify(o.readable)
	}
}

func (o *outbox) setComplete(complete bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.complete = complete
	if complete {
		wait.Notify(o.readable)
	}
}

// requestFlush records that an upstream role is waiting for acks. Once the reader has read all current entries, it asks
// the downstream sinks to flush their buffers.
func (o *outbox) requestFlush() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.flushUpTo == 0 {
		o.flushUpTo = o.committedUpTo
	}
	wait.Notify(o.readable)
}

// awaitEntry records that the entries below n have been read, and waits until entry n is committed. It returns
// io.EOF if the output is complete without it.
func (o *outbox) awaitEntry(ctx context.Context, n uint64) error {
	for {
		o.mu.Lock()
		o.setReadLocked(n)
		available, complete := n < o.committedUpTo, o.complete
		shouldFlush := o.flushUpTo > 0 && n >= o.flushUpTo
		if shouldFlush {
			o.flushUpTo = 0
		}
		o.mu.Unlock()
		if shouldFlush {
			stream.AskFlush(ctx)
		}
		switch {
		case available:
			return nil
		case complete:
			return io.EOF
		case ctx.Err() != nil:
			return context.Cause(ctx)
		}
		// Starved marks the reader as waiting for input, so that the role's statistics count the wait as idle time.
		endIdleTime := stream.Starved(ctx)
		_ = wait.For(ctx, o.readable)
		endIdleTime()
	}
}

func (o *outbox) setReadLocked(n uint64) {
	o.readUpTo = n
	for len(o.unreadPages) > 0 && o.unreadPages[0].end <= n {
		o.unreadBytes -= o.unreadPages[0].bytes
		o.unreadPages = o.unreadPages[1:]
		wait.Notify(o.spaceFreed)
	}
}

// seek records that a reader starts at entry n. It returns false if n is beyond the committed entries.
func (o *outbox) seek(n uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.setReadLocked(n)
	return n <= o.committedUpTo
}

// takeDeletableRange returns the entries [from, to) that the caller may delete, and marks them as deleted. n is the lowest
// entry at which a future reader can start. The current reader may have started below n, so the range also excludes the
// entries that it has not read yet.
func (o *outbox) takeDeletableRange(n uint64) (from, to uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	from = o.deletedUpTo
	o.deletedUpTo = max(from, min(n, o.readUpTo))
	return from, o.deletedUpTo
}

func (o *outbox) setAcked(n uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ackedUpTo = max(o.ackedUpTo, n)
	wait.Notify(o.acksChanged)
}

// delayAck makes runAckLoop call ack once all entries committed so far are acked.
func (o *outbox) delayAck(ack func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.delayedAcks = append(o.delayedAcks, delayedAck{o.committedUpTo, ack})
	wait.Notify(o.acksChanged)
}

// runAckLoop sends the delayed acks as their output is acked, until ctx is done.
func (o *outbox) runAckLoop(ctx context.Context) {
	for {
		if wait.For(ctx, o.acksChanged) != nil {
			return
		}
		var ready []func()
		o.mu.Lock()
		for len(o.delayedAcks) > 0 && o.delayedAcks[0].end <= o.ackedUpTo {
			ready = append(ready, o.delayedAcks[0].ack)
			o.delayedAcks = o.delayedAcks[1:]
		}
		o.mu.Unlock()
		for _, ack := range ready {
			ack()
		}
	}
}
