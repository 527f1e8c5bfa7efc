package stream

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/wait"
	"weir/internal/responsecache"
	"weir/stream/wire"
	"weir/topology"
)

// How far the links of a sink are read ahead.
const (
	// sinkAheadBytes is how much of a link is read before a sink takes it, in bytes of buffers. Records that come
	// steadily come in batches of a few: with one batch a Write, each would cost an fsync. Full batches are read one
	// at a time, as for other roles.
	sinkAheadBytes = wire.BatchBytes
	// sinkBlockBytes is the size from which records are read further ahead, up to one Write from all links together.
	// Otherwise each block of lines would cost an fsync.
	sinkBlockBytes = 4 << 10
)

// Incoming is a link that a sender opened and nobody has accepted yet.
type Incoming struct {
	wire.Hello
	FirstRelease bool // the caller sets it if the sender runs release 0.1.0

	conn  net.Conn
	bytes *counted
	r     *bufio.Reader // of bytes
}

// Accept reads the HELLO of a link on conn. The caller then checks the link, and calls Inlet.Serve or Refuse.
func Accept(conn net.Conn) (*Incoming, error) {
	if err := conn.SetDeadline(time.Now().Add(helloTimeout)); err != nil {
		return nil, err
	}
	bytes := &counted{Reader: conn, told: make(chan struct{}, 1)}
	r := bufio.NewReaderSize(bytes, readBytes)
	t, body, err := readFrame(r, nil, 0)
	if err != nil {
		return nil, fmt.Errorf("wait for hello: %w", err)
	}
	if t != wire.TypeHello {
		return nil, fmt.Errorf("frame of type %d instead of hello: %w", t, wire.ErrBad)
	}
	h, err := wire.ParseHello(body)
	if err != nil {
		return nil, fmt.Errorf("hello: %w", err)
	}
	bytes.n.Store(uint64(r.Buffered())) // windows count from here
	l := &Incoming{Hello: h, conn: conn, bytes: bytes, r: r}
	if h.Min > wire.VersionRepeats || h.Max < wire.Version {
		text := fmt.Sprintf("this node speaks versions %d to %d of the link protocol, not %d to %d", wire.Version, wire.VersionRepeats, h.Min, h.Max)
		return nil, errors.Join(&Refused{wire.CodeVersion, text}, l.Refuse(wire.CodeVersion, text))
	}
	return l, nil
}

// Refuse answers HELLO-ERR and closes the link.
func (l *Incoming) Refuse(code wire.Code, text string) error {
	_, err := l.conn.Write(wire.HelloErr{Code: code, Text: text}.Append(nil))
	return errors.Join(err, l.conn.Close())
}

// Edge is the edge that the link belongs to.
func (l *Incoming) Edge() topology.Edge {
	return topology.Edge{From: l.From, Port: l.Port, To: l.To}
}

// Receiver is the receiving end of a link. One goroutine reads frames: the next batch only when all records of the last one
// are taken. Another goroutine writes acks.
type Receiver struct {
	in    *Inlet
	conn  net.Conn
	bytes *counted
	br    *bufio.Reader // of bytes
	hello wire.Hello
	key   linkKey
	root  uint64        // the path of records that come directly from a tap
	room  chan struct{} // a flag: a block is all taken
	wake  chan struct{} // a flag: there is something to ack
	stop  context.CancelCauseFunc
	first bool // as Incoming.FirstRelease

	version uint64 // of the protocol

	vitals    vitalsSent
	standing  atomic.Uint32          // the sender's verdict on this node
	cancelled atomic.Pointer[ranges] // link seqs for whose acks the sender does not wait; nil: none

	// in.mu guards these; link seqs.
	next    uint64 // read
	taken   uint64
	limit   uint64
	ahead   int    // bytes of buffers read and not all taken
	inLines int    // bytes of records taken that wait for their slots
	cleared uint64 // the sender knows that those below are taken
	spent   bool   // the sender said that its credit ended
	gone    bool
	passed  passed
	share   receiverShare

	mu          sync.Mutex // guards what the ack writer sends next
	credit      wire.Ack   // its Taken and Limit
	handledSeqs ranges
	ackedSeqs   ranges
	nacks       []wire.Nack
	trials      []byte // whole frames, TRIAL and SHARE
}

func newReceiver(in *Inlet, l *Incoming, from topology.NodeID, stop context.CancelCauseFunc) *Receiver {
	return &Receiver{
		in: in, conn: l.conn, bytes: l.bytes, br: l.r, hello: l.Hello, key: linkKey{l.Edge(), from}, stop: stop,
		root: rootPath(l.Pipeline, l.From), first: l.FirstRelease, version: min(l.Max, wire.VersionRepeats),
		room: make(chan struct{}, 1), wake: make(chan struct{}, 1),
	}
}

func (r *Receiver) run(ctx context.Context) error {
	r.in.mu.Lock()
	ok := wire.HelloOK{Version: r.version, Limit: r.limit, Capacity: uint64(r.in.cfg.Capacity),
		Attempts: uint64(r.in.cfg.Attempts), Incarnation: r.in.incarnation, LowWater: r.in.lowWaters.latest()}
	r.in.mu.Unlock()
	if _, err := r.conn.Write(r.in.highWaters().appendAll(ok.Append(nil))); err != nil {
		return fmt.Errorf("answer hello: %w", err)
	}
	if err := r.conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	g, both := errgroup.WithContext(ctx)
	g.Go(func() error { return r.read(both) })      // ended by both or the deadline
	g.Go(func() error { return r.writeAcks(both) }) // likewise
	g.Go(func() error {                             // ended by both
		<-both.Done()
		expire(r.conn)
		return context.Cause(both)
	})
	err := g.Wait()
	if why := context.Cause(ctx); why != nil { // fail ended the link: the deadline only followed
		return why
	}
	return err
}

// fail ends the link. It may be called from any goroutine.
func (r *Receiver) fail(err error) { r.stop(err) }

// read reads frames until the link ends; a clean end is io.EOF.
func (r *Receiver) read(ctx context.Context) error {
	b := r.in.cfg.Budget
	for {
		t, n, err := peekHeader(r.br, r.in.cfg.RecordMax)
		if err != nil {
			return fmt.Errorf("read link: %w", err)
		}
		batch := t == wire.TypeBatch || t == wire.TypePart
		if batch {
			if err := r.awaitRoom(ctx); err != nil {
				return err
			}
		}
		var c *chunk
		if t == wire.TypePart {
			c, err = readParts(r.br, b, r.in.cfg.RecordMax)
		} else {
			c = b.chunks.get(wire.HeaderBytes + n)
			c.buf = c.buf[:wire.HeaderBytes+n]
			_, err = io.ReadFull(r.br, c.buf)
		}
		switch {
		case err != nil:
			err = fmt.Errorf("read frame of %d bytes: %w", n, err)
		case batch:
			err = r.readBatch(c)
		default:
			err = r.control(t, c.buf[wire.HeaderBytes:])
			b.chunks.put(c)
		}
		if err != nil {
			return err
		}
	}
}

func (r *Receiver) control(t wire.Type, body []byte) error {
	switch {
	case t == wire.TypeLowWater:
		m, err := wire.ParseLowWater(body)
		if err != nil {
			return fmt.Errorf("low-water: %w", err)
		}
		m.Position = slices.Clone(m.Position)
		r.in.lowWater(m)
	case t == wire.TypeHighWater:
		return r.in.receiveHighWater(body)
	case t == wire.TypeTakenAck:
		c, err := wire.ParseTakenAck(body)
		if err != nil {
			return fmt.Errorf("taken-ack: %w", err)
		}
		return r.clear(c.Below)
	case t == wire.TypeStanding:
		s, err := wire.ParseStanding(body)
		if err != nil {
			return fmt.Errorf("standing: %w", err)
		}
		r.noteStanding(s)
	case t == wire.TypeShare:
		return r.shared(body)
	case t == wire.TypeFlush:
		r.in.flush()
	case t == wire.TypeCancel:
		c, err := wire.ParseCancel(body)
		if err != nil {
			return fmt.Errorf("cancel: %w", err)
		}
		r.in.mu.Lock()
		defer r.in.mu.Unlock()
		if !r.gone {
			r.cancel(c.Seqs)
		}
	case !t.Skippable():
		return fmt.Errorf("frame of type %d on the data direction: %w", t, wire.ErrBad)
	}
	return nil
}

// awaitRoom waits until the next batch may be read. So at most one batch is read and not taken, and little more for a sink.
// The rest stays with the sender.
func (r *Receiver) awaitRoom(ctx context.Context) error {
	for !r.mayRead() {
		if err := wait.For(ctx, r.room); err != nil {
			return err
		}
	}
	return nil
}

// mayRead reports whether the link may read its next batch: when all of the last one is taken. A sink reads on while little
// waits, so that what comes during one Write is the next Write.
func (r *Receiver) mayRead() bool {
	in := r.in
	in.mu.Lock()
	defer in.mu.Unlock()
	room := r.ahead == 0 || in.cfg.Serial && (r.ahead < sinkAheadBytes || in.linger.on || fewBlocksWait(in.queue)) || in.share.readsAhead() || r.fillsBatch()
	return room && in.slots.takesMore(r)
}

// fillsBatch reports whether fewer records wait than quick processes take at once. Each of their batches costs a round trip, so what
// arrives in parts should not be handled in parts. The caller has the inlet's mu.
func (r *Receiver) fillsBatch() bool {
	in := r.in
	quick := in.pool.service > 0 && in.pool.service < responsecache.SlowLineThreshold
	return quick && in.cfg.HandlerLoops > 0 && in.cfg.Procs > 0 && r.next-r.taken < batchRecordsMax && r.ahead < sinkAheadBytes
}

// fewBlocksWait reports whether only large records wait, and less than one Write of them.
func fewBlocksWait(queue []*block) bool {
	bytes := 0
	for _, bl := range queue {
		if bytes += cap(bl.c.buf); bytes >= sinkBytesMax || len(bl.c.buf) < bl.batch.Count*sinkBlockBytes {
			return false
		}
	}
	return true
}

// readBatch hands a batch to the inlet.
func (r *Receiver) readBatch(c *chunk) error {
	batch, err := wire.ParseBatch(c.buf[wire.HeaderBytes:])
	if err != nil {
		return err
	}
	if r.first {
		batch.FromFirstRelease()
	}
	in := r.in
	in.mu.Lock()
	next, limit := r.next, r.limit
	in.mu.Unlock()
	if batch.First != next || batch.First+uint64(batch.Count) > limit {
		return fmt.Errorf("batch of link seqs %d to %d where %d to %d may come: %w",
			batch.First, batch.First+uint64(batch.Count), next, limit, wire.ErrBad)
	}
	bl := &block{r: r, c: c, batch: batch, left: batch.Count, at: time.Now(),
		slab: in.cfg.Budget.slabs.get(batch.Count, r, batch.First)}
	bl.refs.Store(1)
	if !in.enqueue(bl) {
		in.cfg.Hooks.Sometimes("a batch comes on a link that was replaced")
		return errors.New("the link was replaced")
	}
	return nil
}

// grant has the ack writer send the link's taken and limit; the caller has the inlet's mu.
func (r *Receiver) grant() {
	r.mu.Lock()
	r.credit.Taken, r.credit.Limit = r.taken, r.limit
	r.mu.Unlock()
	wait.Notify(r.wake)
}

// ack has the ack writer send that these records are acked.
func (r *Receiver) ack(lo, hi uint64) {
	r.watchDone(lo, hi)
	r.mu.Lock()
	r.ackedSeqs.add(lo, hi)
	r.mu.Unlock()
	wait.Notify(r.wake)
}

// fence does nothing: only sources are fenced.
func (r *Receiver) fence() {}

// handled has the ack writer send that the handler returned for these records, or that they wait for others.
func (r *Receiver) handled(lo, hi uint64) {
	r.mu.Lock()
	r.handledSeqs.add(lo, hi)
	r.mu.Unlock()
	wait.Notify(r.wake)
}

// nack gives a record back to the sender.
func (r *Receiver) nack(n wire.Nack) {
	n.OutputsSent = n.OutputsSent && r.version >= wire.VersionRepeats
	r.mu.Lock()
	r.nacks = append(r.nacks, n)
	r.mu.Unlock()
	wait.Notify(r.wake)
}

// writeAcks writes all that there is to ack in one write. While that blocks, the acks of the next write gather. An idle link has no timer.
func (r *Receiver) writeAcks(ctx context.Context) error {
	var frames []byte
	tick := time.NewTicker(wordEvery)
	defer tick.Stop()
	flow := newInflow(r.in.cfg.Budget, time.Now())
	defer flow.close()
	_, remote := r.conn.(path)
	far := r.version >= wire.VersionFar
	for ticked, idle, overdrawn := uint64(0), false, false; ; {
		if idle {
			r.bytes.tell(ticked + 1)
		} else if far && remote {
			r.bytes.tell(flow.due())
		} else {
			r.bytes.tell(math.MaxUint64)
		}
		ack := true
		select {
		case <-r.wake:
		case <-r.bytes.told:
			ack = false
		case <-tick.C: // an ACK without news says that this node lives, or that it has memory again
			if idle = !r.busy(ticked) && !overdrawn && !flow.wide() && !r.owesVitals(); idle {
				tick.Stop()
				continue
			}
			ticked = r.bytes.n.Load()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if idle {
			idle = false
			tick.Reset(wordEvery)
		}
		if frames = frames[:0]; ack {
			overdrawn = r.in.overdrawn()
			frames = r.frames(r.appendVitals(frames), overdrawn)
		}
		if read := r.bytes.n.Load(); far && remote && (ack || read >= flow.due()) {
			flow.follow(mark{time.Now(), read}, roundTrip(r.conn), r.stalled)
			frames = flow.appendNews(frames, read, r.in.ahead())
		} else if far && !remote {
			frames = flow.appendNews(frames, 0, r.in.ahead())
		}
		if len(frames) == 0 {
			continue
		}
		if _, err := r.conn.Write(frames); err != nil {
			return fmt.Errorf("write acks: %w", err)
		}
	}
}

// frames appends all NACKs and ACKs that are due. An ACK has at most RangesMax ranges.
func (r *Receiver) frames(b []byte, overdrawn bool) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	b = append(b, r.trials...)
	r.trials = nil
	for _, n := range r.nacks {
		b = n.Append(b)
	}
	handled, acked := r.handledSeqs, r.ackedSeqs
	if r.in.cfg.dropAcks {
		handled, acked = nil, nil
	}
	for first := true; first || len(handled)+len(acked) > 0; first = false {
		a := r.credit
		n, m := min(len(handled), wire.RangesMax/2), min(len(acked), wire.RangesMax/2)
		a.Handled, a.Acked, a.Overdrawn = handled[:n], acked[:m], overdrawn && !r.first
		b = a.Append(b)
		handled, acked = handled[n:], acked[m:]
	}
	r.nacks, r.handledSeqs, r.ackedSeqs = r.nacks[:0], r.handledSeqs[:0], r.ackedSeqs[:0]
	return b
}

// busy reports whether bytes came since the receiver had read before, or records are here that no handler has.
func (r *Receiver) busy(before uint64) bool { return r.bytes.n.Load() != before || r.stalled() }

// stalled reports whether records are here that no handler has.
func (r *Receiver) stalled() bool {
	r.in.mu.Lock()
	defer r.in.mu.Unlock()
	return r.taken < r.next || r.inLines > 0 || r.in.slots.full()
}

func (r *Receiver) orphan(seq uint64) bool {
	cancelled := r.cancelled.Load()
	return cancelled != nil && cancelled.has(seq)
}

// cancel notes all link seqs for whose acks the sender does not wait. The caller has the inlet's mu.
func (r *Receiver) cancel(seqs ranges) {
	r.cancelled.Store(&seqs)
	if g := r.in.gather; g != nil {
		g.dropOrphans()
	}
}

// helloOf returns what the receiver knows of its link.
func (r *Receiver) helloOf() Hello {
	return Hello{
		Link:       topology.Link{Pipeline: r.hello.Pipeline, Edge: r.key.edge, From: r.key.from},
		Boot:       r.hello.Boot,
		Generation: r.hello.Generation,
		Epoch:      r.hello.Epoch,
	}
}

// watch tells the hooks how far the link is; the caller has the inlet's mu.
func (r *Receiver) watch(kind EventKind) {
	if h := r.in.cfg.Hooks; h != nil {
		h.Watch(Event{Kind: kind, Hello: r.helloOf(), Lo: r.taken, Hi: r.limit})
	}
}

// watchDone tells the hooks of records that are about to be acked.
func (r *Receiver) watchDone(lo, hi uint64) {
	if h := r.in.cfg.Hooks; h != nil {
		h.Watch(Event{Kind: EventDone, Hello: r.helloOf(), Lo: lo, Hi: hi})
	}
}
