package operator

import (
	"context"
	"io"
	"sync"

	"weir/internal/base/wait"
	"weir/internal/state/store"
	"weir/stream"
)

// unreadBytesMax is how much output may wait for the tap before the operator does, in bytes: two of a sink's largest batches. Output that
// was read and is not acked does not count. The tap's window bounds that, and a sink that buffers may want more before it acks.
const unreadBytesMax = 8 << 20

// outbox knows how far the stored output is committed, read and acked. Its entries are numbered from 0.
type outbox struct {
	news chan struct{} // a flag for the reader
	room chan struct{} // a flag for the operator
	acks chan struct{} // a flag for sendAcks

	mu        sync.Mutex
	next      uint64 // All entries below it are committed,
	read      uint64 // handed on,
	acked     uint64 // acked,
	forgotten uint64 // or deleted.
	awaited   uint64 // A role upstream waits for the acks of the entries below it; 0: none does.
	complete  bool   // The input has ended, and all its output is committed.
	unread    []page
	bytes     int // of unread
	held      []heldAck
}

// page is some entries under one key.
type page struct {
	end   uint64 // the number after its last entry
	bytes int
}

// heldAck acks input whose output is below an entry.
type heldAck struct {
	end uint64
	ack func()
}

func openOutbox(st store.Store) (*outbox, error) {
	next, _, err := st.Get([]byte{keyNext})
	return &outbox{next: numberOf(next), news: make(chan struct{}, 1), room: make(chan struct{}, 1), acks: make(chan struct{}, 1)}, err
}

func (o *outbox) awaitRoom(ctx context.Context) error {
	for {
		if bytes, _ := o.backlog(); bytes < unreadBytesMax {
			return context.Cause(ctx)
		}
		select {
		case <-o.room:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// backlog returns the size of what this instance has committed and not read, and whether any entry is unread.
func (o *outbox) backlog() (bytes int, some bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.bytes, o.read < o.next
}

// add notes pages that are committed.
func (o *outbox) add(pages []page) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range pages {
		o.unread = append(o.unread, p)
		o.bytes += p.bytes
		o.next = p.end
		wait.Notify(o.news)
	}
}

func (o *outbox) setComplete(complete bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.complete = complete
	if complete {
		wait.Notify(o.news)
	}
}

// askFlush has the reader pass on that somebody waits for acks, once it has read what there is now.
func (o *outbox) askFlush() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.awaited == 0 {
		o.awaited = o.next
	}
	wait.Notify(o.news)
}

// await notes that the entries below n are handed on, and waits for entry n. It returns io.EOF if none will come.
func (o *outbox) await(ctx context.Context, n uint64) error {
	for {
		o.mu.Lock()
		o.setReadLocked(n)
		there, complete := n < o.next, o.complete
		due := o.awaited > 0 && n >= o.awaited
		if due {
			o.awaited = 0
		}
		o.mu.Unlock()
		if due {
			stream.AskFlush(ctx)
		}
		switch {
		case there:
			return nil
		case complete:
			return io.EOF
		case ctx.Err() != nil:
			return context.Cause(ctx)
		}
		fed := stream.Starved(ctx)
		select {
		case <-o.news:
		case <-ctx.Done():
		}
		fed()
	}
}

func (o *outbox) setReadLocked(n uint64) {
	o.read = n
	for len(o.unread) > 0 && o.unread[0].end <= n {
		o.bytes -= o.unread[0].bytes
		o.unread = o.unread[1:]
		wait.Notify(o.room)
	}
}

// seek notes that a reader begins at entry n. It reports false if the outbox has never been so far.
func (o *outbox) seek(n uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.setReadLocked(n)
	return n <= o.next
}

// forget returns which entries can go if no reader begins below n again. The present reader may have begun there.
func (o *outbox) forget(n uint64) (from, to uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	from = o.forgotten
	o.forgotten = max(from, min(n, o.read))
	return from, o.forgotten
}

func (o *outbox) setAcked(n uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.acked = max(o.acked, n)
	wait.Notify(o.acks)
}

// hold has sendAcks call ack when all present entries are acked.
func (o *outbox) hold(ack func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.held = append(o.held, heldAck{o.next, ack})
	wait.Notify(o.acks)
}

// sendAcks calls the held acks as they become due, until ctx is done.
func (o *outbox) sendAcks(ctx context.Context) {
	for {
		select {
		case <-o.acks:
		case <-ctx.Done():
			return
		}
		var due []func()
		o.mu.Lock()
		for len(o.held) > 0 && o.held[0].end <= o.acked {
			due = append(due, o.held[0].ack)
			o.held = o.held[1:]
		}
		o.mu.Unlock()
		for _, ack := range due {
			ack()
		}
	}
}
