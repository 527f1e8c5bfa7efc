package receive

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
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/wait"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/assembly"
	"weir/stream/internal/idpath"
	"weir/stream/internal/link"
	"weir/stream/internal/linkio"
	"weir/stream/internal/memory"
	"weir/stream/wire"
	"weir/topology"
)

// dataReadBufferBytes is the size of the read buffer for a link's data direction. It is small, because bytes that
// pass through it are copied twice.
const dataReadBufferBytes = 4 << 10

// largeBatchBytes is the size from which a batch ends the receiver's write delay, since its sender may soon need
// a WINDOW frame.
const largeBatchBytes = memory.MinReceiveWindow / 2

// Incoming is a link that a sender has opened, and that has not been accepted or rejected yet.
type Incoming struct {
	wire.Hello

	conn    net.Conn
	counter *linkio.CountingReader
	reader  *bufio.Reader // reads from counter
}

// Accept reads the HELLO frame of a new link from conn. The caller then validates the link, and calls either
// Inlet.Serve or Incoming.Refuse.
func Accept(conn net.Conn) (*Incoming, error) {
	if err := conn.SetDeadline(time.Now().Add(link.HelloTimeout)); err != nil {
		return nil, err
	}
	counter := &linkio.CountingReader{Reader: conn, ThresholdReached: make(chan struct{}, 1)}
	r := bufio.NewReaderSize(counter, dataReadBufferBytes)
	t, body, err := linkio.ReadFrame(r, nil, 0)
	if err != nil {
		return nil, fmt.Errorf("wait for hello: %w", err)
	}
	h, err := link.ParseHello(t, body)
	if err != nil {
		return nil, err
	}
	counter.Count.Store(uint64(r.Buffered())) // the receive window counts from the end of the HELLO frame
	l := &Incoming{Hello: h, conn: conn, counter: counter, reader: r}
	if err := link.CheckVersions(h); err != nil {
		return nil, errors.Join(&datapath.Refused{Code: wire.CodeVersion, Text: err.Error()}, l.Refuse(wire.CodeVersion, err.Error()))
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
// Package internal/link explains the protocol.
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

	// attachments has everything else that exchanges frames over the link. Most also have a field.
	attachments link.Attachments
	health      healthReporter
	pause       pauseReceiver
	inputEnd    inputEndReceiver
	steal       linkStealState
	cancel      cancelReceiver
	suspects    suspectReceiver

	// The following fields are protected by inlet.mu.
	link           link.ReceiveState
	bufferedBytes  int  // capacity of the buffers that are read but not fully taken
	slotQueueBytes int  // size of the taken records of a keyed edge that still wait in per-slot queues
	creditSpent    bool // the sender reported that it has used up its credit
	closed         bool
	claimCache     claimCache // tap partitions whose fencing token was found current since the last batch

	mu   sync.Mutex // protects acks
	acks link.AckQueue
}

func newReceiver(in *Inlet, l *Incoming, from topology.NodeID, stop context.CancelCauseFunc) *Receiver {
	r := &Receiver{
		inlet: in, conn: l.conn, counter: l.counter, reader: l.reader, hello: l.Hello, key: linkKey{l.Edge(), from}, stop: stop,
		tapIDPath:     idpath.Root(l.Pipeline, l.From),
		capacityFreed: make(chan struct{}, 1), wakeWriter: make(chan struct{}, 1), urgentWrite: make(chan struct{}, 1),
	}
	r.suspects.receiver, r.cancel.receiver, r.steal.receiver, r.inputEnd.receiver, r.pause.receiver, r.health.receiver = r, r, r, r, r, r
	r.attachments = link.NewAttachments( // The attachments write their frames in this order.
		flushReceiver{inlet: in},   // FLUSH
		&r.suspects,                // TAKEN-ACK and TRIAL
		&r.cancel,                  // CANCEL
		&demandReceiver{inlet: in}, // SHARE with the demand of batches
		&r.steal,                   // SHARE
		markReceiver{inlet: in},    // LOW-WATER and HIGH-WATER
		&r.inputEnd,                // INPUT-END
		&r.pause,                   // PAUSE
		&r.health,                  // VITALS and STANDING
	)
	return r
}

// run completes the handshake, and serves the link until it closes or ctx is done.
func (r *Receiver) run(ctx context.Context) error {
	r.inlet.mu.Lock()
	ok := wire.HelloOK{Version: wire.Version, Limit: r.link.CreditLimit(), Capacity: uint64(r.inlet.cfg.Capacity),
		Attempts: uint64(r.inlet.cfg.Attempts), Incarnation: r.inlet.incarnation, LowWater: r.inlet.marks.Latest()}
	r.inlet.mu.Unlock()
	// Also send the known high-water marks, which say how far each tap has read. A restarted sender has lost them.
	if _, err := r.conn.Write(r.inlet.cfg.appendRefPreference(r.inlet.repeats.highWaters.AppendAll(ok.Append(nil)))); err != nil {
		return fmt.Errorf("answer hello: %w", err)
	}
	if err := r.conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	g, groupCtx := errgroup.WithContext(ctx)
	g.Go(func() error { return r.readLoop(groupCtx) })     // exits on groupCtx or linkio.Interrupt
	g.Go(func() error { return r.writeAckLoop(groupCtx) }) // likewise
	g.Go(func() error {
		<-groupCtx.Done()
		linkio.Interrupt(r.conn)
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
	budget, maxRecordBytes := r.inlet.cfg.Budget, max(r.inlet.cfg.RecordMax, r.inlet.cfg.PackedMax)
	for {
		t, n, err := linkio.PeekHeader(r.reader, maxRecordBytes)
		if err != nil {
			return fmt.Errorf("read link: %w", err)
		}
		isBatch := t == wire.TypeBatch || t == wire.TypeSharedBatch || t == wire.TypePart // TypePart is a chunk of a compressed batch
		if isBatch {
			if err := r.waitUntilReadable(ctx); err != nil {
				return err
			}
		}
		var buf *memory.Buffer
		switch t {
		case wire.TypePart:
			buf, err = readCompressedBatch(r.reader, budget, maxRecordBytes)
		case wire.TypeSharedBatch:
			buf, err = r.takeSharedBatch(n)
		default:
			buf = budget.Buffers.Get(wire.HeaderBytes + n)
			buf.Data = buf.Data[:wire.HeaderBytes+n]
			_, err = io.ReadFull(r.reader, buf.Data)
		}
		switch {
		case err != nil:
			err = fmt.Errorf("read frame of %d bytes: %w", n, err)
		case isBatch:
			if len(buf.Data) >= largeBatchBytes {
				wait.Notify(r.urgentWrite)
			}
			err = r.handleBatch(buf)
		default:
			err = r.attachments.HandleFrame(t, buf.Data[wire.HeaderBytes:])
			budget.Buffers.Put(buf)
		}
		if err != nil {
			return err
		}
	}
}

// takeSharedBatch consumes a frame of type wire.TypeSharedBatch, and returns the batch that the sender has passed before it.
func (r *Receiver) takeSharedBatch(bodyBytes int) (*memory.Buffer, error) {
	if local, isLocal := r.conn.(linkio.LocalConn); isLocal && bodyBytes == 0 && len(local.Handoff()) > 0 {
		_, err := r.reader.Discard(wire.HeaderBytes)
		return (<-local.Handoff()).(*memory.Buffer), err
	}
	return nil, wire.ErrBad
}

// readCompressedBatch reads the PART frames of one batch into a buffer of the budget.
func readCompressedBatch(r *bufio.Reader, budget *datapath.Budget, maxRecordBytes int) (buf *memory.Buffer, err error) {
	err = budget.Codecs.ReadBatch(r, maxRecordBytes, func(size int) []byte {
		buf = budget.Buffers.Get(size)
		buf.Data = buf.Data[:size]
		return buf.Data
	})
	return buf, err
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

// handleBatch validates a BATCH frame against the link's credit, and adds it to the inlet's queue.
func (r *Receiver) handleBatch(buf *memory.Buffer) error {
	batch, err := wire.ParseBatch(buf.Data[wire.HeaderBytes:])
	if err != nil {
		return err
	}
	in := r.inlet
	in.mu.Lock()
	err = r.link.CheckBatch(batch.First, uint64(batch.Count))
	in.mu.Unlock()
	if err != nil {
		return err
	}
	rb := &receivedBatch{receiver: r, decoder: batch, remaining: batch.Count, receivedAt: time.Now(),
		// The slab is one allocation that holds the ack state of all records of the batch.
		slab: in.cfg.Budget.Slabs.Get(batch.Count, linkOwner{r}, batch.First)}
	rb.Buffer, rb.Pool = buf, &in.cfg.Budget.Buffers
	rb.Retain()
	if !in.enqueue(rb) {
		in.cfg.Hooks.Sometimes("a batch comes on a link that was replaced") // tells the simulator that this rare branch was reached
		return errors.New("the link was replaced")
	}
	return nil
}

// sendCredit makes the ack writer send the link's current credit. The caller must hold inlet.mu.
func (r *Receiver) sendCredit() {
	r.traceEvent(datapath.EventTaken)
	r.mu.Lock()
	r.acks.SetCredit(&r.link)
	r.mu.Unlock()
	wait.Notify(r.wakeWriter)
}

// linkOwner is a Receiver as the acktrack.Owner of its records. It keeps those methods out of the public API.
type linkOwner struct{ *Receiver }

// Ack makes the ack writer report the records [lo, hi) as acked.
func (r linkOwner) Ack(lo, hi uint64) {
	r.traceDone(lo, hi)
	r.mu.Lock()
	r.acks.Acked.Add(lo, hi)
	r.mu.Unlock()
	wait.Notify(r.wakeWriter)
}

// Fence implements acktrack.Owner. It is called when another node has taken over the partition that a record came from. Only a
// tap's reader has to act on that, so it does nothing here.
func (r linkOwner) Fence() {}

// reportHandled makes the ack writer report the records [lo, hi) as handled but not yet acked. Either their handler has
// returned, or they are waiting for other records at a merge or an ordered role.
func (r *Receiver) reportHandled(lo, hi uint64) {
	r.mu.Lock()
	r.acks.Handled.Add(lo, hi)
	r.mu.Unlock()
	wait.Notify(r.wakeWriter)
}

// nack makes the ack writer return a record to the sender.
func (r *Receiver) nack(n wire.Nack) {
	r.mu.Lock()
	r.acks.Nacks = append(r.acks.Nacks, n)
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
	tick := time.NewTicker(link.KeepaliveInterval)
	defer tick.Stop()
	_, remote := r.conn.(linkio.NetworkConn)
	window := linkio.NewReceiveWindow(memory.ReceiveWindows{Budget: &r.inlet.cfg.Budget.Memory}, remote, time.Now())
	defer window.Close()
	for readAtLastTick, idle, overBudget := uint64(0), false, false; ; {
		if idle {
			r.counter.SetThreshold(readAtLastTick + 1)
		} else if remote {
			r.counter.SetThreshold(window.UpdateThreshold())
		} else {
			r.counter.SetThreshold(math.MaxUint64)
		}
		sendAck := true
		select {
		case <-r.wakeWriter:
			r.inlet.writeDelay.Wait(ctx, r.urgentWrite, r.wakeWriter)
		case <-r.counter.ThresholdReached:
			sendAck = false
		case <-tick.C: // an unchanged ACK shows that this node is alive, or has memory again
			if idle = !r.isActive(readAtLastTick) && !overBudget && !window.IsEnlarged() && !r.attachments.MayHaveFrames(); idle {
				tick.Stop()
				continue
			}
			readAtLastTick = r.counter.Count.Load()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if idle {
			idle = false
			tick.Reset(link.KeepaliveInterval)
		}
		// WINDOW precedes ACK, so that the sender cannot spend new credit on a window that has shrunk.
		frames = frames[:0]
		if read := r.counter.Count.Load(); remote && (sendAck || read >= window.UpdateThreshold()) {
			window.Resize(linkio.ReadSample{TakenAt: time.Now(), Read: read}, linkio.RoundTripOf(r.conn), r.hasBacklog)
			frames = window.AppendUpdate(frames, read, r.inlet.cfg.downstreamRTT())
		} else if !remote {
			frames = window.AppendUpdate(frames, 0, r.inlet.cfg.downstreamRTT())
		}
		if sendAck {
			overBudget = r.inlet.memory.refreshOverBudget()
			frames = r.appendAcks(r.attachments.AppendFrames(frames), overBudget)
		}
		if len(frames) == 0 {
			continue
		}
		if _, err := r.conn.Write(frames); err != nil {
			return fmt.Errorf("write acks: %w", err)
		}
	}
}

// appendAcks empties r.acks into frames.
func (r *Receiver) appendAcks(frames []byte, overBudget bool) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.inlet.cfg.dropAcks {
		r.acks.Handled, r.acks.Acked = r.acks.Handled[:0], r.acks.Acked[:0]
	}
	return r.acks.AppendFrames(frames, overBudget)
}

// isActive reports whether bytes have arrived since the count was lastRead, or the link has a backlog.
func (r *Receiver) isActive(lastRead uint64) bool {
	return r.counter.Count.Load() != lastRead || r.hasBacklog()
}

// hasBacklog reports whether received records are waiting for a handler.
func (r *Receiver) hasBacklog() bool {
	r.inlet.mu.Lock()
	defer r.inlet.mu.Unlock()
	return r.link.Queued() > 0 || r.slotQueueBytes > 0 || r.inlet.keyed.isAssembledQueueFull()
}

// IsCancelled reports whether the sender no longer awaits the ack of the record seq.
func (r linkOwner) IsCancelled(seq uint64) bool {
	cancelled := r.cancel.seqs.Load()
	return cancelled != nil && cancelled.Contains(seq)
}

// linkInfo returns the link's identity, as far as the receiver knows it.
func (r *Receiver) linkInfo() datapath.Hello {
	return datapath.Hello{
		Link:       topology.Link{Pipeline: r.hello.Pipeline, Edge: r.key.edge, From: r.key.from},
		Boot:       r.hello.Boot,
		Generation: r.hello.Generation,
		Epoch:      r.hello.Epoch,
	}
}

// inboundLinks lets the packages below find the link of a record through its ack tracker.
type inboundLinks struct{}

func (inboundLinks) Origin(t *acktrack.Tracker) (pipeline, role string) {
	r, _ := inboundLink(t)
	return r.hello.Pipeline, r.key.edge.From
}

func (inboundLinks) StopRun(t *acktrack.Tracker, n wire.Nack) { stopRun(t, n) }

// inboundLink returns the link on which the tracked record arrived, and its sequence number on that link. For a
// record that an assembling role built from a group of parts, it returns those of the first part.
func inboundLink(t *acktrack.Tracker) (*Receiver, uint64) {
	if g, ok := t.Slab.Owner.(*assembly.Group); ok {
		t = g.Parts()[0].Tracker
	}
	return t.Slab.Owner.(linkOwner).Receiver, t.Seq
}

// stopRun sends the nack n to the sender of the tracked record, with the code that asks it to stop the whole pipeline. For
// a record built from a group, n goes to the senders of all parts and of their redelivered duplicates, because some of
// their links may have closed.
func stopRun(t *acktrack.Tracker, n wire.Nack) {
	g, ok := t.Slab.Owner.(*assembly.Group)
	if !ok {
		n.Code, n.Seq = wire.CodeStop, t.Seq
		t.Slab.Owner.(linkOwner).nack(n)
		return
	}
	for _, tracker := range g.Trackers() {
		stopRun(tracker, n)
	}
}

// traceEvent reports an event of this link to the hooks, with the link sequence numbers below which handlers
// have taken records (Lo) and the sender has credit (Hi). The caller must hold Inlet.mu.
func (r *Receiver) traceEvent(kind datapath.EventKind) {
	if h := r.inlet.cfg.Hooks; h != nil {
		h.Watch(datapath.Event{Kind: kind, Hello: r.linkInfo(), Lo: r.link.TakenBelow(), Hi: r.link.CreditLimit()})
	}
}

// traceDone reports records that are about to be acked.
func (r *Receiver) traceDone(lo, hi uint64) {
	if h := r.inlet.cfg.Hooks; h != nil {
		h.Watch(datapath.Event{Kind: datapath.EventDone, Hello: r.linkInfo(), Lo: lo, Hi: hi})
	}
}

// markReceiver stores the marks that arrive on a link, and forwards the new ones.
type markReceiver struct {
	link.ReceiveOnly
	inlet *Inlet
}

func (markReceiver) Handles(t wire.Type) bool {
	return t == wire.TypeLowWater || t == wire.TypeHighWater
}

func (mr markReceiver) HandleFrame(t wire.Type, body []byte) error {
	m, err := wire.ParseLowWater(body) // both kinds of marks have the same encoding
	switch in := mr.inlet; {
	case err != nil:
		return fmt.Errorf("mark of type %d: %w", t, err)
	case t == wire.TypeLowWater:
		m.Position = slices.Clone(m.Position)
		in.handleLowWater(m)
	case in.cfg.Outlet != nil:
		in.cfg.Outlet.SendHighWater(m)
	default:
		in.repeats.highWaters.Advance(m)
	}
	return nil
}
