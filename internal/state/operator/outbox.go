package operator

import (
	"context"
	"io"
	"sync"

	"weir/internal/base/wait"
	"weir/internal/state/store"
	"weir/stream"
)

// maxUnreadBytes is how much committed output may wait for the tap before the operator blocks. It equals two of a
// sink's largest batches. Output that has been read but not acked does not count: the tap's window already bounds it,
// and a buffering sink may need more records before it acks.
const maxUnreadBytes = 8 << 20

// outbox tracks the queue of an operator's output. The operator commits entries to the store together with its state,
// and the tap reads them from there. The outbox holds no entries itself. It records how far they have been committed,
// read, acked and deleted, applies backpressure to the operator, and wakes the reader. Entries are numbered from 0.
type outbox struct {
	readable    chan struct{} // signals the reader
	spaceFreed  chan struct{} // signals the operator
	acksChanged chan struct{} // signals runAckLoop

	mu          sync.Mutex
	committed   uint64       // all entries below this number are committed
	read        uint64       // all entries below this number have been read by the tap
	acked       uint64       // all entries below this number are acked
	deleted     uint64       // all entries below this number may have been deleted
	flushAt     uint64       // an upstream role waits for the acks of the entries below this number; 0 if none does
	complete    bool         // the input has ended, and all its output is committed
	unread      []pageInfo   // the pages that were committed by this instance and not completely read
	unreadBytes int          // the total size of unread
	delayedAcks []delayedAck // in order of their end
}

// pageInfo describes a page: consecutive entries that are stored under one key.
type pageInfo struct {
	end   uint64 // the number that follows the page's last entry
	bytes int
}

// delayedAck is an ack of input records that is sent once all entries below end are acked.
type delayedAck struct {
	end uint64
	ack func()
}

func openOutbox(st store.Store) (*outbox, error) {
	next, _, err := st.Get([]byte{keyNextEntry})
	return &outbox{committed: entryNumber(next), readable: make(chan struct{}, 1), spaceFreed: make(chan struct{}, 1), acksChanged: make(chan struct{}, 1)}, err
}

// awaitCapacity blocks until less than maxUnreadBytes of output is unread, or ctx is done.
func (o *outbox) awaitCapacity(ctx context.Context) error {
	for {
		if bytes, _ := o.backlog(); bytes < maxUnreadBytes {
			return context.Cause(ctx)
		}
		select {
		case <-o.spaceFreed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// backlog returns how many bytes this instance has committed that are still unread, and whether any entry is unread,
// including those of earlier instances.
func (o *outbox) backlog() (bytes int, hasUnread bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.unreadBytes, o.read < o.committed
}

// addCommitted records newly committed pages, and wakes the reader.
func (o *outbox) addCommitted(pages []pageInfo) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range pages {
		o.unread = append(o.unread, p)
		o.unreadBytes += p.bytes
		o.committed = p.end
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
	if o.flushAt == 0 {
		o.flushAt = o.committed
	}
	wait.Notify(o.readable)
}

// awaitEntry records that the entries below n have been read, and waits until entry n is committed. It returns
// io.EOF if the output is complete without it.
func (o *outbox) awaitEntry(ctx context.Context, n uint64) error {
	for {
		o.mu.Lock()
		o.setReadLocked(n)
		available, complete := n < o.committed, o.complete
		shouldFlush := o.flushAt > 0 && n >= o.flushAt
		if shouldFlush {
			o.flushAt = 0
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
		doneWaiting := stream.Starved(ctx)
		select {
		case <-o.readable:
		case <-ctx.Done():
		}
		doneWaiting()
	}
}

func (o *outbox) setReadLocked(n uint64) {
	o.read = n
	for len(o.unread) > 0 && o.unread[0].end <= n {
		o.unreadBytes -= o.unread[0].bytes
		o.unread = o.unread[1:]
		wait.Notify(o.spaceFreed)
	}
}

// seek records that a reader starts at entry n. It returns false if n is beyond the committed entries.
func (o *outbox) seek(n uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.setReadLocked(n)
	return n <= o.committed
}

// markDeleted is told that no future reader starts below entry n, and returns the range of entries that the caller may
// delete. It spares entries that the current reader has not read yet, because that reader may have started below n.
func (o *outbox) markDeleted(n uint64) (from, to uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	from = o.deleted
	o.deleted = max(from, min(n, o.read))
	return from, o.deleted
}

func (o *outbox) setAcked(n uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.acked = max(o.acked, n)
	wait.Notify(o.acksChanged)
}

// delayAck makes runAckLoop call ack once all entries committed so far are acked.
func (o *outbox) delayAck(ack func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.delayedAcks = append(o.delayedAcks, delayedAck{o.committed, ack})
	wait.Notify(o.acksChanged)
}

// runAckLoop sends the delayed acks as their output is acked, until ctx is done.
func (o *outbox) runAckLoop(ctx context.Context) {
	for {
		select {
		case <-o.acksChanged:
		case <-ctx.Done():
			return
		}
		var ready []func()
		o.mu.Lock()
		for len(o.delayedAcks) > 0 && o.delayedAcks[0].end <= o.acked {
			ready = append(ready, o.delayedAcks[0].ack)
			o.delayedAcks = o.delayedAcks[1:]
		}
		o.mu.Unlock()
		for _, ack := range ready {
			ack()
		}
	}
}
