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
	"weir/stream/internal/idpath"
	"weir/stream/internal/linkio"
	"weir/stream/wire"
	"weir/topology"
)

// Limits on how far the links of a sink are read ahead.
const (
	// sinkReadAheadBytes is how much buffer space a link may fill before its sink takes the records. A steady flow
	// arrives in batches of a few records, and with one Write per batch, each would cost an fsync. Full batches are
	// still read one at a time, as for other roles.
	sinkReadAheadBytes = wire.BatchBytes
	// largeRecordBytes is the record size from which links are read further ahead, up to one full Write from all links
	// together. Otherwise each block of lines would cost an fsync.
	largeRecordBytes = 4 << 10
)

// Incoming is a link that a sender has opened, and that has not been accepted or rejected yet.
type Incoming struct {
	wire.Hello
	FirstRelease bool // set by the caller if the sender runs release 0.1.0

	conn    net.Conn
	counter *linkio.CountingReader
	reader  *bufio.Reader // reads from counter
}

// Accept reads the HELLO frame of a new link from conn. The caller then validates the link, and calls either
// Inlet.Serve or Incoming.Refuse.
func Accept(conn net.Conn) (*Incoming, error) {
	if err := conn.SetDeadline(time.Now().Add(helloTimeout)); err != nil {
		return nil, err
	}
	counter := &linkio.CountingReader{Reader: conn, ThresholdReached: make(chan struct{}, 1)}
	r := bufio.NewReaderSize(counter, dataReadBufferBytes)
	t, body, err := linkio.ReadFrame(r, nil, 0)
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
	counter.Count.Store(uint64(r.Buffered())) // the receive window counts from the end of the HELLO frame
	l := &Incoming{Hello: h, conn: conn, counter: counter, reader: r}
	// Reject a sender without a common protocol version. wire.VersionDocuments is the newest version.
	if h.Min > wire.VersionDocuments || h.Max < wire.Version {
		text := fmt.Sprintf("this node speaks versions %d to %d of the link protocol, not %d to %d", wire.Version, wire.VersionDocuments, h.Min, h.Max)
		return nil, errors.Join(&Refused{wire.CodeVersion, text}, l.Refuse(wire.CodeVersion, text))
	}
	return l, nil
}

// Refuse rejects the link with a HELLO-ERR frame, and closes it.
func (l *Incoming) Refuse(code wire.Code, text string) error {
	_, err := l.conn.Write(wire.HelloErr{Code: code, Text: text}.Append(nil))
	return errors.Join(err, l.conn.Close())
}

// Edge returns the edge to which the link belongs.
func (l *Incoming) Edge() topology.Edge {
	return topology.Edge{From: l.From, Port: l.Port, To: l.To}
}

// Receiver is the receiving end of a link. It runs two goroutines. readLoop reads frames, and puts batches into the
// queue of the inlet, the receiving side of the role. It normally reads the next batch only when handlers have taken
// all records of the previous one. writeAckLoop sends credit, acks, nacks and other reports back to the sender.
//
// The records of a link are numbered consecutively, and frames refer to them by these link sequence numbers. A record is
// taken when it leaves the queue, handled when its handler has returned, and acked when all its outputs are acked. The
// sender is told of all three.
type Receiver struct {
	inlet         *Inlet
	conn          net.Conn
	counter       *linkio.CountingReader
	reader        *bufio.Reader // reads from counter
	hello         wire.Hello
	key           linkKey
	tapIDPath     uint64        // ID.Path, the hash of a record's derivation, for records that come directly from a tap
	capacityFreed chan struct{} // signaled when readLoop may be able to read another batch
	wakeWriter    chan struct{} // signaled when writeAckLoop has something to send
	urgentWrite   chan struct{} // signaled to end a writeDelay
	stop          context.CancelCauseFunc
	firstRelease  bool // the sender runs release 0.1.0

	version uint64 // negotiated protocol version

	sentStats     sentHealthStats
	pendingPause  pauseEnd                 // to be sent in a PAUSE frame
	asksInputEnd  atomic.Bool              // an INPUT-END frame is to be sent
	hasInputEnded bool                     // the sender's latest response to that frame; protected by Inlet.mu
	healthStatus  atomic.Uint32            // the sender's assessment of this node, such as healthy or ejected; a health.Standing
	cancelled     atomic.Pointer[rangeSet] // records whose acks the sender no longer awaits; may be nil

	// The following fields are protected by inlet.mu.
	nextSeq        uint64 // link sequence number of the next record to read
	takenBelow     uint64 // handlers have taken the records below this
	creditLimit    uint64 // the sender has credit for the records below this
	bufferedBytes  int    // capacity of the buffers that are read but not fully taken
	slotQueueBytes int    // size of the taken records of a keyed edge that still wait in per-slot queues
	confirmedBelow uint64 // the sender knows that the records below this are taken
	creditSpent    bool   // the sender reported that it has used up its credit
	closed         bool
	claimCache     claimCache // tap partitions whose fencing token was found current since the last batch
	steal          linkStealState
	exclusiveSeq   *uint64 // the latest record for which the sender has requested an exclusive run, or nil

	mu            sync.Mutex // protects the fields below, which the ack writer sends next
	creditUpdate  wire.Ack   // only Taken and Limit are set
	handledSeqs   rangeSet
	ackedSeqs     rangeSet
	nacks         []wire.Nack
	pendingFrames []byte // encoded frames for crash isolation (TRIAL) and work stealing (SHARE)
	// framesAfterAcks are encoded frames that the sender must not read before the pending acks and nacks.
	framesAfterAcks []byte
}

func newReceiver(in *Inlet, l *Incoming, from topology.NodeID, stop context.CancelCauseFunc) *Receiver {
	return &Receiver{
		inlet: in, conn: l.conn, counter: l.counter, reader: l.reader, hello: l.Hello, key: linkKey{l.Edge(), from}, stop: stop,
		tapIDPath: idpath.Root(l.Pipeline, l.From), firstRelease: l.FirstRelease, version: min(l.Max, wire.VersionDocuments),
		capacityFreed: make(chan struct{}, 1), wakeWriter: make(chan struct{}, 1), urgentWrite: make(chan struct{}, 1),
	}
}

// run completes the handshake, and serves the link until it closes or ctx is done.
func (r *Receiver) run(ctx context.Context) error {
	r.inlet.mu.Lock()
	ok := wire.HelloOK{Version: r.version, Limit: r.creditLimit, Capacity: uint64(r.inlet.cfg.Capacity),
		Attempts: uint64(r.inlet.cfg.Attempts), Incarnation: r.inlet.incarnation, LowWater: r.inlet.marks.latest()}
	r.inlet.mu.Unlock()
	// Also send the known high-water marks, which say how far each tap has read. A restarted sender has lost them.
	if _, err := r.conn.Write(r.inlet.repeats.highWaters.appendAll(ok.Append(nil))); err != nil {
		return fmt.Errorf("answer hello: %w", err)
	}
	if err := r.conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	g, groupCtx := errgroup.WithContext(ctx)
	g.Go(func() error { return r.readLoop(groupCtx) })     // exits on groupCtx or interruptIO
	g.Go(func() error { return r.writeAckLoop(groupCtx) }) // likewise
	g.Go(func() error {
		<-groupCtx.Done()
		interruptIO(r.conn)
		return context.Cause(groupCtx)
	})
	err := g.Wait()
	if cause := context.Cause(ctx); cause != nil { // fail closed the link, and err is only the resulting I/O timeout
		return cause
	}
	return err
}

// fail closes the link with an error. It may be called from any goroutine.
func (r *Receiver) fail(err error) { r.stop(err) }

// readLoop reads frames until the link closes. After a clean shutdown, its error wraps io.EOF.
func (r *Receiver) readLoop(ctx context.Context) error {
	budget := r.inlet.cfg.Budget
	for {
		t, n, err := linkio.PeekHeader(r.reader, r.inlet.cfg.RecordMax)
		if err != nil {
			return fmt.Errorf("read link: %w", err)
		}
		isBatch := t == wire.TypeBatch || t == wire.TypePart // TypePart is a chunk of a compressed batch
		if isBatch {
			if err := r.waitUntilReadable(ctx); err != nil {
				return err
			}
		}
		var buf *batchBuffer
		if t == wire.TypePart {
			buf, err = readCompressedBatch(r.reader, budget, r.inlet.cfg.RecordMax)
		} else {
			buf = budget.buffers.get(wire.HeaderBytes + n)
			buf.data = buf.data[:wire.HeaderBytes+n]
			_, err = io.ReadFull(r.reader, buf.data)
		}
		switch {
		case err != nil:
			err = fmt.Errorf("read frame of %d bytes: %w", n, err)
		case isBatch:
			if len(buf.data) >= largeBatchBytes {
				wait.Notify(r.urgentWrite)
			}
			err = r.handleBatch(buf)
		default:
			err = r.handleControlFrame(t, buf.data[wire.HeaderBytes:])
			budget.buffers.put(buf)
		}
		if err != nil {
			return err
		}
	}
}

// readCompressedBatch reads the PART frames of one batch into a buffer of the budget.
func readCompressedBatch(r *bufio.Reader, budget *Budget, maxRecordBytes int) (buf *batchBuffer, err error) {
	err = budget.codecs.ReadBatch(r, maxRecordBytes, func(size int) []byte {
		buf = budget.buffers.get(size)
		buf.data = buf.data[:size]
		return buf.data
	})
	return buf, err
}

// handleControlFrame processes any frame that is not a batch of records.
func (r *Receiver) handleControlFrame(t wire.Type, body []byte) error {
	switch {
	case t == wire.TypeLowWater:
		m, err := wire.ParseLowWater(body)
		if err != nil {
			return fmt.Errorf("low-water: %w", err)
		}
		m.Position = slices.Clone(m.Position)
		r.inlet.handleLowWater(m)
	case t == wire.TypeHighWater:
		return r.inlet.repeats.receiveHighWater(body)
	case t == wire.TypeTakenAck: // the sender confirms that it knows which records were taken
		c, err := wire.ParseTakenAck(body)
		if err != nil {
			return fmt.Errorf("taken-ack: %w", err)
		}
		return r.handleTakenAck(c.Below)
	case t == wire.TypeTrial:
		return r.handleTrialFrame(body)
	case t == wire.TypeStanding: // the sender's assessment of this node's health
		s, err := wire.ParseStanding(body)
		if err != nil {
			return fmt.Errorf("standing: %w", err)
		}
		r.applyHealthStatus(s)
	case t == wire.TypePause:
		return r.inlet.relayedPause.receiveFrame(body)
	case t == wire.TypeInputEnd:
		return r.receiveInputEnd(body)
	case t == wire.TypeShare: // work stealing
		return r.handleShareFrame(body)
	case t == wire.TypeFlush:
		r.inlet.handleFlush()
	case t == wire.TypeCancel:
		c, err := wire.ParseCancel(body)
		if err != nil {
			return fmt.Errorf("cancel: %w", err)
		}
		r.inlet.mu.Lock()
		defer r.inlet.mu.Unlock()
		if !r.closed {
			r.setCancelled(c.Seqs)
		}
	case !t.Skippable():
		return fmt.Errorf("frame of type %d on the data direction: %w", t, wire.ErrBad)
	}
	return nil
}

// waitUntilReadable blocks until the next batch may be read. This is backpressure: apart from the exceptions in
// canReadBatch, at most one batch is read but not taken, and the rest stays with the sender.
func (r *Receiver) waitUntilReadable(ctx context.Context) error {
	for !r.canReadBatch() {
		if err := wait.For(ctx, r.capacityFreed); err != nil {
			return err
		}
	}
	return nil
}

// canReadBatch reports whether the link may read its next batch. It normally may once all records of the previous batch
// are taken. A sink also reads ahead while little is queued, so that everything that arrives during one Write goes into
// the next. Work stealing and fast programs read ahead too, and so does an exclusive run that awaits a frame.
func (r *Receiver) canReadBatch() bool {
	in := r.inlet
	in.mu.Lock()
	defer in.mu.Unlock()
	// A role with Serial set is a sink. While it lingers, it delays its next Write to collect a larger batch.
	hasCapacity := r.bufferedBytes == 0 || in.cfg.Serial && (r.bufferedBytes < sinkReadAheadBytes || in.linger.active || in.queue.needsMoreLargeRecords()) ||
		in.stealer.shouldReadAhead() || r.shouldFillBatch()
	return hasCapacity && in.keyed.canReadLink(r) || in.exclusive.awaitsConfirmation(r)
}

// shouldFillBatch reports whether the role runs fast programs, and fewer records are queued than fit into one of their
// batches. Each batch costs a round trip to the program, so records that arrive in small batches should not be handled
// in small batches. The caller must hold inlet.mu.
func (r *Receiver) shouldFillBatch() bool {
	in := r.inlet
	isFast := in.pool.serviceTime > 0 && in.pool.serviceTime < responsecache.SlowLineThreshold
	// A role with fixed numbers of handler loops and processes passes records to its programs in batches.
	return isFast && in.cfg.HandlerLoops > 0 && in.cfg.Procs > 0 && r.nextSeq-r.takenBelow < maxBatchRecords && r.bufferedBytes < sinkReadAheadBytes
}

// handleBatch validates a BATCH frame against the link's credit, and adds it to the inlet's queue.
func (r *Receiver) handleBatch(buf *batchBuffer) error {
	batch, err := wire.ParseBatch(buf.data[wire.HeaderBytes:])
	if err != nil {
		return err
	}
	if r.firstRelease {
		batch.FromFirstRelease()
	}
	in := r.inlet
	in.mu.Lock()
	next, limit := r.nextSeq, r.creditLimit
	in.mu.Unlock()
	if batch.First != next || batch.First+uint64(batch.Count) > limit {
		return fmt.Errorf("batch of link seqs %d to %d where %d to %d may come: %w",
			batch.First, batch.First+uint64(batch.Count), next, limit, wire.ErrBad)
	}
	rb := &receivedBatch{receiver: r, buffer: buf, decoder: batch, remaining: batch.Count, receivedAt: time.Now(),
		// The slab is one allocation that holds the ack state of all records of the batch.
		slab: in.cfg.Budget.slabs.get(batch.Count, r, batch.First)}
	rb.refs.Store(1)
	if !in.enqueue(rb) {
		in.cfg.Hooks.Sometimes("a batch comes on a link that was replaced") // tells the simulator that this rare branch was reached
		return errors.New("the link was replaced")
	}
	return nil
}

// sendCredit makes the ack writer send the link's current takenBelow and creditLimit. The caller must hold inlet.mu.
func (r *Receiver) sendCredit() {
	r.mu.Lock()
	r.creditUpdate.Taken, r.creditUpdate.Limit = r.takenBelow, r.creditLimit
	r.mu.Unlock()
	wait.Notify(r.wakeWriter)
}

// ack makes the ack writer report the records [lo, hi) as acked. It implements ackOwner, the interface through which the
// origin of a record, such as a link or a tap's reader, learns that the record is done.
func (r *Receiver) ack(lo, hi uint64) {
	r.traceDone(lo, hi)
	r.mu.Lock()
	r.ackedSeqs.add(lo, hi)
	r.mu.Unlock()
	wait.Notify(r.wakeWriter)
}

// fence implements ackOwner. It is called when another node has taken over the partition that a record came from. Only a
// tap's reader has to act on that, so it does nothing here.
func (r *Receiver) fence() {}

// reportHandled makes the ack writer report the records [lo, hi) as handled but not yet acked. Either their handler has
// returned, or they are waiting for other records at a merge or an ordered role.
func (r *Receiver) reportHandled(lo, hi uint64) {
	r.mu.Lock()
	r.handledSeqs.add(lo, hi)
	r.mu.Unlock()
	wait.Notify(r.wakeWriter)
}

// nack makes the ack writer return a record to the sender.
func (r *Receiver) nack(n wire.Nack) {
	if r.version < wire.VersionRepeats { // older versions lack this field
		n.OutputsSent = 0
	}
	r.mu.Lock()
	r.nacks = append(r.nacks, n)
	r.mu.Unlock()
	wait.Notify(r.urgentWrite)
	wait.Notify(r.wakeWriter)
}

// writeAckLoop, the ack writer, sends everything that is pending in a single write. While that write blocks, the acks
// for the next one accumulate. A ticker sends keepalives, and is stopped while the link is idle.
//
// The loop also manages the receive window, a TCP-like limit on the bytes in flight, which it advertises in WINDOW
// frames. r.counter counts the bytes read from the link, and wakes the loop at a threshold: at the next byte if the link
// is idle, and otherwise when the window needs an update.
func (r *Receiver) writeAckLoop(ctx context.Context) error {
	var frames []byte
	tick := time.NewTicker(keepaliveInterval)
	defer tick.Stop()
	_, remote := r.conn.(linkio.NetworkConn)
	window := linkio.NewReceiveWindow(windowMemory{r.inlet.cfg.Budget}, remote, time.Now())
	defer window.Close()
	sendsWindows := r.version >= wire.VersionFar // the version that added WINDOW frames
	for readAtLastTick, idle, overBudget := uint64(0), false, false; ; {
		if idle {
			r.counter.SetThreshold(readAtLastTick + 1)
		} else if sendsWindows && remote {
			r.counter.SetThreshold(window.UpdateThreshold())
		} else {
			r.counter.SetThreshold(math.MaxUint64)
		}
		sendAck := true
		select {
		case <-r.wakeWriter:
			r.inlet.writeDelay.wait(ctx, r.urgentWrite, r.wakeWriter)
		case <-r.counter.ThresholdReached:
			sendAck = false
		case <-tick.C: // an unchanged ACK shows that this node is alive, or has memory again
			if idle = !r.isActive(readAtLastTick) && !overBudget && !window.IsEnlarged() && !r.hasPendingHealthReport(); idle {
				tick.Stop()
				continue
			}
			readAtLastTick = r.counter.Count.Load()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if idle {
			idle = false
			tick.Reset(keepaliveInterval)
		}
		// WINDOW precedes ACK, so that the sender cannot spend new credit on a window that has shrunk.
		frames = frames[:0]
		if read := r.counter.Count.Load(); sendsWindows && remote && (sendAck || read >= window.UpdateThreshold()) {
			window.Resize(linkio.ReadSample{TakenAt: time.Now(), Read: read}, linkio.RoundTripOf(r.conn), r.hasBacklog)
			frames = window.AppendUpdate(frames, read, r.inlet.cfg.downstreamRTT())
		} else if sendsWindows && !remote {
			frames = window.AppendUpdate(frames, 0, r.inlet.cfg.downstreamRTT())
		}
		if sendAck {
			overBudget = r.inlet.memory.refreshOverBudget()
			frames = r.appendInputEndRequest(frames)
			frames = r.appendPendingFrames(r.appendHealthStats(r.pendingPause.takeFrame(frames)), overBudget)
		}
		if len(frames) == 0 {
			continue
		}
		if _, err := r.conn.Write(frames); err != nil {
			return fmt.Errorf("write acks: %w", err)
		}
	}
}

// appendPendingFrames appends all pending frames, and at least one ACK. It uses several ACK frames if the ranges exceed
// wire.RangesMax.
func (r *Receiver) appendPendingFrames(b []byte, overBudget bool) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	b = append(b, r.pendingFrames...)
	r.pendingFrames = nil
	for _, n := range r.nacks {
		b = n.Append(b)
	}
	handled, acked := r.handledSeqs, r.ackedSeqs
	if r.inlet.cfg.dropAcks {
		handled, acked = nil, nil
	}
	for first := true; first || len(handled)+len(acked) > 0; first = false {
		a := r.creditUpdate
		n, m := min(len(handled), wire.RangesMax/2), min(len(acked), wire.RangesMax/2)
		// Overdrawn tells the sender that this node, or one downstream, is over its memory budget.
		a.Handled, a.Acked, a.Overdrawn = handled[:n], acked[:m], overBudget && !r.firstRelease
		b = a.Append(b)
		handled, acked = handled[n:], acked[m:]
	}
	r.nacks, r.handledSeqs, r.ackedSeqs = r.nacks[:0], r.handledSeqs[:0], r.ackedSeqs[:0]
	b = append(b, r.framesAfterAcks...)
	r.framesAfterAcks = nil
	return b
}

// isActive reports whether bytes have arrived since the count was lastRead, or the link has a backlog.
func (r *Receiver) isActive(lastRead uint64) bool {
	return r.counter.Count.Load() != lastRead || r.hasBacklog()
}

// hasBacklog reports whether received records are waiting for a handler.
func (r *Receiver) hasBacklog() bool {
	r.inlet.mu.Lock()
	defer r.inlet.mu.Unlock()
	return r.takenBelow < r.nextSeq || r.slotQueueBytes > 0 || r.inlet.keyed.isAssembledQueueFull()
}

// isCancelled reports whether the sender no longer awaits the ack of the record seq.
func (r *Receiver) isCancelled(seq uint64) bool {
	cancelled := r.cancelled.Load()
	return cancelled != nil && cancelled.contains(seq)
}

// setCancelled replaces the set of records whose acks the sender no longer awaits. The caller must hold inlet.mu.
func (r *Receiver) setCancelled(seqs rangeSet) {
	r.cancelled.Store(&seqs)
	if g := r.inlet.assembly; g != nil {
		g.dropOrphans() // discard the cancelled records that wait at this merge or ordered role
	}
}

// linkInfo returns the link's identity, as far as the receiver knows it.
func (r *Receiver) linkInfo() Hello {
	return Hello{
		Link:       topology.Link{Pipeline: r.hello.Pipeline, Edge: r.key.edge, From: r.key.from},
		Boot:       r.hello.Boot,
		Generation: r.hello.Generation,
		Epoch:      r.hello.Epoch,
	}
}
