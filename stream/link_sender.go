package stream

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/wait"
	"weir/stream/internal/linkio"
	"weir/stream/wire"
	"weir/topology"
)

const (
	// helloTimeout is how long either end of a link waits for the other's first frame.
	helloTimeout = 5 * time.Second
	// dataReadBufferBytes is the size of the read buffer for a link's data direction. It is small, because bytes that
	// pass through it are copied twice.
	dataReadBufferBytes = 4 << 10
	// ackReadBufferBytes is the size of the read buffer for the ack direction, whose frames are small.
	ackReadBufferBytes = 4 << 10
	// finalAckTimeout is how long a link keeps reading after a write has failed. In that time it may get the peer's
	// last acks, and the end of the stream, which shows that the peer closed the link and did not crash.
	finalAckTimeout = 100 * time.Millisecond
	// maxOutstandingCredit is the most credit that a receiver may grant beyond the records that its handlers have dequeued.
	maxOutstandingCredit = 1 << 20
)

// Refused is the error for a link that the receiver has rejected in the handshake.
type Refused struct {
	Code wire.Code
	Text string
}

func (r *Refused) Error() string { return "link rejected: " + r.Text }

// ErrDrained means that a link has closed after a drain, with all its records acked.
var ErrDrained = errors.New("link drained")

// Sender is the sending end of a link. It writes the records that the outlet, the sending side of a role, assigns to
// it, and retains each in its send window until the receiver acks it. The records of a link are numbered consecutively,
// and frames refer to them by these link sequence numbers.
//
// The receiver reports a record as taken when a handler has dequeued it. A record that is bound for a merge or an ordered
// role counts as parked from when the handler returns until its ack arrives. That may take long, because the record or
// its outputs may be waiting there for other records.
//
// Outlet.Serve runs its goroutines: writeLoop writes batches, readAckLoop applies the receiver's frames, and
// monitorLink closes a link that has gone silent. In addition, balancer does work stealing for the link, and health
// keeps records away from an unhealthy peer.
//
// Outlet.mu protects the fields from openedAt to peerOverBudget.
type Sender struct {
	outlet      *Outlet
	edge        *outboundEdge
	peer        topology.NodeID
	incarnation uint64 // identifies one start of the role on the peer
	capacity    uint64 // the most records that the peer's handlers can process concurrently
	version     uint64 // the negotiated version of the link protocol
	conn        net.Conn
	writer      *linkio.FrameWriter
	hello       Hello         // what this sender sent in the handshake
	wakeWriter  chan struct{} // signaled when there is something to write, or a drain may be complete
	urgentWrite chan struct{} // signaled to end a writeDelay
	wakeMonitor chan struct{} // signaled when monitorLink must restart its ticker
	ejected     chan struct{} // signaled when monitorLink must close the link to an unhealthy peer

	openedAt time.Time
	window   sendWindow
	pending  *batchBuffer // the batch that is being filled, or nil
	// pendingPause is to be sent in a PAUSE frame.
	pendingPause pauseEnd
	inputEnd     inputEndResponse
	// pendingLowWaters lists the generations of tap partitions whose low-water mark must be sent.
	pendingLowWaters []generationID
	// cancelDue is set if a CANCEL frame must be sent. That frame lists the ranges of records that the sender no longer
	// retains, and for which it expects no ack.
	cancelDue       bool
	cancelTruncated bool // the last CANCEL frame could not hold all ranges
	// Handlers have taken the records below takenBelow, and the sender has credit for those below creditLimit.
	takenBelow, creditLimit   uint64
	bufferBytes, unackedBytes int64        // capacity of the link's buffers, and size of the unacked records in them
	bytesAtCompaction         int64        // bufferBytes after unacked records were last moved out of mostly empty buffers
	suspects                  linkSuspects // records on the link that may have crashed a node
	distance                  linkDistance // the round-trip time of this link plus that of the links downstream of it
	flush                     flushState   // whether to send a FLUSH frame, which asks a sink that buffers records to store and ack them
	balancer                  linkBalancer
	health                    linkHealth
	// scansSinceAck counts how often the outlet has run its periodic check for parked records that are stuck. It starts
	// over at each ack, and when a drain starts.
	scansSinceAck int
	// pendingHighWaters lists the generations whose high-water mark must be sent, which says how far the tap has read.
	pendingHighWaters []generationID
	draining          bool
	monitorIdle       bool // monitorLink has stopped its ticker until wakeMonitor is signaled
	gotAck            bool // an ACK frame has arrived
	peerOverBudget    bool // the last ACK frame said that the peer, or a node downstream of it, is over its memory budget

	gotFrame atomic.Bool // a frame has arrived since monitorLink last checked

	// These record who closed the link. In both cases the peer is presumed alive. They are set before Serve returns.
	closedByPeer, closedByMonitor bool
	closedByEjection              bool // the monitor's reason was errNodeEjected
}

// Hello identifies a link to its receiver. Boot and Generation order the successive links of one sender, so that a
// receiver can reject a stale one.
type Hello struct {
	Link       topology.Link
	Boot       uint64 // the incarnation number of the sender's node
	Generation uint64 // orders the links within one Boot
	Epoch      uint64 // version of the cluster state from which the sender computed the link

	FirstRelease bool // the receiver runs weir 0.1.0, which needs an older batch format
}

// Serve opens a link on conn, and runs it until ctx is done or the link breaks. Its unacked records then go to other
// links. Once drain is closed, the link accepts no more records, and Serve returns ErrDrained when all are acked. Serve
// closes conn.
func (o *Outlet) Serve(ctx context.Context, conn net.Conn, h Hello, drain <-chan struct{}) error {
	defer conn.Close()
	e := o.findEdge(h.Link.Edge)
	if e == nil {
		return fmt.Errorf("role %s has no edge %v", o.cfg.Role, h.Link.Edge)
	}
	r := bufio.NewReaderSize(conn, ackReadBufferBytes)
	stop := context.AfterFunc(ctx, func() { interruptIO(conn) })
	helloOK, err := o.handshake(conn, r, h)
	if !stop() || err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	if err := e.checkFileRefSupport(h.Link.To, helloOK.Version); err != nil {
		return err
	}
	s := &Sender{outlet: o, edge: e, peer: h.Link.To, conn: conn, hello: h, wakeWriter: make(chan struct{}, 1), wakeMonitor: make(chan struct{}, 1),
		writer:      linkio.NewFrameWriter(conn, helloOK.Version, h.FirstRelease, &o.cfg.Budget.codecs),
		urgentWrite: make(chan struct{}, 1),
		ejected:     make(chan struct{}, 1),
		incarnation: helloOK.Incarnation, capacity: helloOK.Capacity, creditLimit: helloOK.Limit, version: helloOK.Version}
	o.addSender(s, max(helloOK.Attempts, 1))
	parentCtx := ctx
	// The peer may have died, unless it closed the link itself or this node did.
	defer func() { o.removeSender(s, !s.closedByPeer && !s.closedByMonitor && parentCtx.Err() == nil) }()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { // exits on interruptIO
		err := s.readAckLoop(r)
		s.closedByPeer = errors.Is(err, io.EOF)
		return err
	})
	g.Go(func() error { // exits on ctx or interruptIO
		err := s.writeLoop(ctx)
		if ctx.Err() == nil && !errors.Is(err, ErrDrained) {
			_ = wait.Sleep(ctx, finalAckTimeout)
		}
		return err
	})
	// On a link that crosses a network, the receiver also limits the bytes in flight. The frame writer then queues what it
	// is given, and this goroutine sends it as the receiver allows.
	if s.writer.FlowControlled {
		g.Go(func() error { // exits on ctx or interruptIO
			err := s.writer.Run(ctx)
			_ = wait.Sleep(ctx, finalAckTimeout)
			return err
		})
	}
	g.Go(func() error { return s.monitorLink(ctx, drain) }) // exits on ctx, or if the link is silent
	<-ctx.Done()                                            // interrupt only now, so that I/O timeouts do not hide the first error
	interruptIO(conn)
	return g.Wait()
}

// interruptIO makes all current and future reads and writes on conn fail. It is used instead of Close, because a stream
// must not be closed while another goroutine writes to it.
func interruptIO(conn net.Conn) { _ = conn.SetDeadline(time.Unix(1, 0)) }

// startDrain makes the link accept no more records.
func (s *Sender) startDrain() {
	s.outlet.mu.Lock()
	defer s.outlet.mu.Unlock()
	s.draining, s.scansSinceAck = true, 0
	s.edge.health.evaluateNodes(time.Now())
	wait.Notify(s.wakeWriter)
}

// handshake sends the HELLO frame, and returns the receiver's response.
func (o *Outlet) handshake(conn net.Conn, r *bufio.Reader, h Hello) (ok wire.HelloOK, err error) {
	if err := conn.SetDeadline(time.Now().Add(helloTimeout)); err != nil {
		return ok, err
	}
	hello := wire.Hello{
		Min: wire.Version, Max: wire.VersionDocuments, // the oldest and the newest protocol version that this release speaks
		Pipeline: h.Link.Pipeline, From: h.Link.Edge.From, Port: h.Link.Edge.Port, To: h.Link.Edge.To,
		Boot: h.Boot, Generation: h.Generation, Epoch: h.Epoch, RecordMax: uint64(o.cfg.RecordMax),
	}
	if _, err := conn.Write(hello.Append(nil)); err != nil {
		return ok, fmt.Errorf("send hello: %w", err)
	}
	t, body, err := linkio.ReadFrame(r, nil, o.cfg.RecordMax)
	if err != nil {
		return ok, fmt.Errorf("wait for hello-ok: %w", err)
	}
	switch t {
	case wire.TypeHelloOK:
		ok, err := wire.ParseHelloOK(body)
		if err != nil || ok.Version < hello.Min || ok.Version > hello.Max || ok.Limit > maxOutstandingCredit {
			return ok, fmt.Errorf("hello-ok of version %d, limit %d: %w", ok.Version, ok.Limit, errors.Join(wire.ErrBad, err))
		}
		// Store the low-water marks that the receiver already knows.
		o.recordKnownMarks(ok.LowWater)
		return ok, conn.SetDeadline(time.Time{})
	case wire.TypeHelloErr:
		rejection, err := wire.ParseHelloErr(body)
		if err != nil {
			return ok, err
		}
		return ok, &Refused{rejection.Code, rejection.Text}
	}
	return ok, fmt.Errorf("frame of type %d instead of hello-ok: %w", t, wire.ErrBad)
}

// addSender adds a newly opened link to its edge. attempts is the receiver's limit on the attempts per record.
func (o *Outlet) addSender(s *Sender, attempts uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s.traceEvent(EventOpen, 0, s.creditLimit)
	s.openedAt = time.Now()
	s.edge.senders = append(s.edge.senders, s)
	s.edge.quarantine.linksChangedAt, s.edge.quarantine.maxAttempts = s.openedAt, attempts
	s.balancer = linkBalancer{sender: s, edgeState: &s.edge.balancer}
	s.edge.health.addLink(s)
	for m := range s.edge.lowWater.all {
		s.queueLowWater(m)
	}
	for _, id := range o.highWaters.generations() {
		s.queueHighWater(id)
	}
	if s.edge.keyed != nil {
		s.edge.keyed.reroute()
	}
	s.edge.resume() // send the records that were waiting for a link
}

// removeSender removes a closed link from its edge, which takes over the link's unacked records.
func (o *Outlet) removeSender(s *Sender, peerMayBeDead bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s.traceClose()
	e := s.edge
	e.senders = slices.DeleteFunc(e.senders, func(other *Sender) bool { return other == s })
	e.quarantine.linksChangedAt = time.Now()
	e.plain.run.link = nil
	s.balancer.cancelTasks()
	// What becomes of the unacked records depends on the kind of edge, such as keyed or lossy. If the outlet is closed
	// too, free the buffers that it has kept for its remaining links.
	if e.kind.handleLinkClosed(s, peerMayBeDead); o.closed {
		o.closeHeldBuffers()
	}
	e.health.removeLink(s)
	o.updateDownstreamRTT()
	e.resume()
}

// queueLowWater adds to the link's next write the low-water mark m, or a later mark of the same generation.
func (s *Sender) queueLowWater(m wire.LowWater) {
	if id := (generationID{m.Source, m.Gen}); !slices.Contains(s.pendingLowWaters, id) {
		s.pendingLowWaters = append(s.pendingLowWaters, id)
	}
}

// untakenCount returns the number of the link's records that no handler has taken yet.
func (s *Sender) untakenCount() uint64 { return s.window.next - s.takenBelow }

// writeLoop writes batches and control frames until the link fails or is drained. It writes whatever is pending, and
// waits for more only during a writeDelay.
func (s *Sender) writeLoop(ctx context.Context) error {
	var frames []byte
	for {
		var buf *batchBuffer
		var compression topology.Compression
		buf, compression, frames = s.takePending(frames[:0])
		if len(frames) > 0 {
			if err := s.writer.Write(ctx, frames); err != nil {
				if buf != nil {
					s.finishWrite(buf, 0) // 0 bytes written; frees the buffer if all its records were cancelled
				}
				return fmt.Errorf("write control frames: %w", err)
			}
		}
		if buf != nil {
			first, n := buf.seqs[0], uint64(len(buf.seqs))
			written, err := s.writer.WriteBatch(ctx, buf.data, compression)
			s.finishWrite(buf, written)
			if err != nil {
				return fmt.Errorf("write batch: %w", err)
			}
			// For tests and an injected simulator bug only: treat the records as acked as soon as they are written.
			if s.outlet.cfg.dropAcks || s.outlet.cfg.Hooks.Has(BugFreedEarly) {
				_, _ = s.handleAck(&wire.Ack{Acked: []wire.Range{{Lo: first, Hi: first + n}}}, nil)
			}
			continue
		}
		if s.isDrained() {
			// Wait until the frame writer has sent everything that it has queued.
			return cmp.Or(s.writer.WaitForQueuedParts(ctx, 0), ErrDrained)
		}
		if err := wait.For(ctx, s.wakeWriter); err != nil {
			return err
		}
		if in := s.outlet.inlet.Load(); in != nil {
			in.writeDelay.wait(ctx, s.urgentWrite, s.wakeWriter)
		}
	}
}

// takePending takes the pending batch, if any, for the writer, and returns it with the edge's compression mode. The
// third result is frames with the control frames that are due appended.
func (s *Sender) takePending(frames []byte) (*batchBuffer, topology.Compression, []byte) {
	s.outlet.mu.Lock()
	defer s.outlet.mu.Unlock()
	frames = s.health.appendStatusFrame(frames)
	frames = s.pendingPause.takeFrame(frames)
	frames = s.appendInputEnd(frames)
	for _, id := range s.pendingLowWaters {
		if m := s.edge.lowWater.find(id); m != nil {
			frames = m.Append(frames)
		}
	}
	s.pendingLowWaters = s.pendingLowWaters[:0]
	frames = s.appendHighWaters(frames)
	frames = s.balancer.appendPendingFrames(frames)
	if s.cancelDue {
		frames = s.appendCancelFrame(frames)
	}
	// A suspect is a record that may have crashed a node. Before the receiver handles one, it waits for a TAKEN-ACK frame,
	// which confirms that this sender knows that the suspect was taken. If the receiver then dies, the sender can be sure
	// that a handler had that record. The receiver does not read past a further batch while its suspects are still queued,
	// so the next batch is held back below until the TAKEN-ACK is sent.
	if s.suspects.needsTakenAck(s.takenBelow) {
		s.suspects.confirmedBelow = s.takenBelow
		frames = wire.TakenAck{Below: s.takenBelow}.Append(frames)
	}
	frames = append(frames, s.suspects.trialFrames...)
	s.suspects.trialFrames = nil
	if s.feedsBufferedSink() && s.shouldSendFlush() {
		frames = wire.AppendFlush(frames)
	}
	buf := s.pending
	if s.suspects.blocksNextBatch() {
		buf = nil
	}
	if buf != nil {
		s.pending = nil
		s.suspects.writtenBelow = s.suspects.appendedBelow
		buf.writing, buf.sentAt = true, time.Now()
		buf.finishFrame(s.window.next >= s.creditLimit) // tell the receiver whether this batch uses up the credit
		s.traceSent(buf)
		if s.monitorIdle {
			s.monitorIdle = false
			wait.Notify(s.wakeMonitor)
		}
		s.edge.resume() // emitters can now start a new batch
	}
	return buf, s.edge.compression, frames
}

// isDrained reports whether a draining link is finished. Its peer must not be working on any stolen task
// (helpingCount), and normally all its records must be acked.
//
// There is one exception, which prevents a deadlock. If all the link's records are parked, they may be waiting for
// records that can only be sent on the link that will replace this one. The link then counts as finished too.
func (s *Sender) isDrained() bool {
	s.outlet.mu.Lock()
	defer s.outlet.mu.Unlock()
	return s.draining && s.balancer.helpingCount == 0 && (s.window.records == 0 || s.window.records == s.window.parked && s.blocksReplacementLink())
}

// blocksReplacementLink reports whether unsent records may be waiting for the link that will replace this one. On an
// edge without keys, that is so if all links are draining. On a keyed edge, it is so if this link still owns a slot.
// It is also so if a slot has no owner, as when the last node of a role is leaving, but only once the peer has acked
// nothing during two periodic checks. The caller must hold Outlet.mu.
func (s *Sender) blocksReplacementLink() bool {
	if k := s.edge.keyed; k != nil {
		return slices.ContainsFunc(k.slots[:], func(slot outboundSlot) bool { return slot.owner == s || slot.owner == nil && s.scansSinceAck > 1 })
	}
	return !slices.ContainsFunc(s.edge.senders, func(other *Sender) bool { return !other.draining })
}
