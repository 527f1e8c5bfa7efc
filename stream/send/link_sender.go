package send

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
	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/internal/linkio"
	"weir/stream/internal/memory"
	"weir/stream/wire"
	"weir/topology"
)

const (
	// ackReadBufferBytes is the size of the read buffer for the ack direction, whose frames are small.
	ackReadBufferBytes = 4 << 10
	// finalAckTimeout is how long a link keeps reading after a write has failed. In that time it may get the peer's
	// last acks, and the end of the stream, which shows that the peer closed the link and did not crash.
	finalAckTimeout = 100 * time.Millisecond
)

// Sender is the sending end of a link. It writes the records that the outlet, the sending side of a role, assigns to
// it, and retains each in its send window until the receiver acks it. Package internal/link explains the protocol.
//
// Outlet.Serve runs its goroutines: writeLoop writes batches, readAckLoop applies the receiver's frames, and
// monitorLink closes a link that has gone silent.
//
// Outlet.mu protects the fields from openedAt to flush.
type Sender struct {
	outlet      *Outlet
	edge        *outboundEdge
	peer        topology.NodeID
	incarnation uint64 // identifies one start of the role on the peer
	capacity    uint64 // the most records that the peer's handlers can process concurrently
	conn        net.Conn
	writer      *linkio.FrameWriter
	hello       datapath.Hello // what this sender sent in the handshake
	wakeWriter  chan struct{}  // signaled when there is something to write, or a drain may be complete
	urgentWrite chan struct{}  // signaled to end a writeDelay
	wakeMonitor chan struct{}  // signaled when monitorLink must restart its ticker
	ejected     chan struct{}  // signaled when monitorLink must close the link to an unhealthy peer

	openedAt                  time.Time
	link                      link.SendState[windowEntry]
	pending                   *memory.Buffer // the batch that is being filled, or nil
	bufferBytes, unackedBytes int64          // capacity of the link's buffers, and size of the unacked records in them
	bytesAtCompaction         int64          // bufferBytes after unacked records were last moved out of mostly empty buffers
	distance                  linkDistance   // the round-trip time of this link plus that of the links downstream of it
	demand                    batchDemand
	prefersFileRefs           bool // the receiver has sent wire.SharePrefersFileRefs
	// scansSinceAck counts how often the outlet has run its periodic check for parked records that are stuck. It starts
	// over at each ack, and when a drain starts.
	scansSinceAck  int
	draining       bool
	monitorIdle    bool // monitorLink has stopped its ticker until wakeMonitor is signaled
	gotAck         bool // an ACK frame has arrived
	peerOverBudget bool // the last ACK frame said that the peer, or a node downstream of it, is over its memory budget

	// attachments has everything else that exchanges frames over the link. Most also have a field.
	attachments link.Attachments
	health      linkHealth
	pause       pauseSender
	marks       markSender
	balancer    linkBalancer
	cancel      cancelSender
	suspects    linkSuspects
	flush       flushSender

	gotFrame atomic.Bool // a frame has arrived since monitorLink last checked

	// These record who closed the link. In both cases the peer is presumed alive. They are set before Serve returns.
	closedByPeer, closedByMonitor bool
	closedByEjection              bool // the monitor's reason was errNodeEjected
}

// Serve opens a link on conn, and runs it until ctx is done or the link breaks. Its unacked records then go to other
// links. Once drain is closed, the link accepts no more records, and Serve returns ErrDrained when all are acked. Serve
// closes conn.
func (o *Outlet) Serve(ctx context.Context, conn net.Conn, h datapath.Hello, drain <-chan struct{}) error {
	defer conn.Close()
	e := o.findEdge(h.Link.Edge)
	if e == nil {
		return fmt.Errorf("role %s has no edge %v", o.cfg.Role, h.Link.Edge)
	}
	r := bufio.NewReaderSize(conn, ackReadBufferBytes)
	stop := context.AfterFunc(ctx, func() { linkio.Interrupt(conn) })
	helloOK, err := o.handshake(conn, r, h)
	if !stop() || err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	s := &Sender{outlet: o, edge: e, peer: h.Link.To, conn: conn, hello: h, wakeWriter: make(chan struct{}, 1), wakeMonitor: make(chan struct{}, 1),
		writer:      linkio.NewFrameWriter(conn, &o.cfg.Budget.Codecs),
		urgentWrite: make(chan struct{}, 1),
		ejected:     make(chan struct{}, 1),
		incarnation: helloOK.Incarnation, capacity: helloOK.Capacity,
		link: link.NewSendState[windowEntry](helloOK.Limit)}
	o.addSender(s, max(helloOK.Attempts, 1))
	parentCtx := ctx
	// The peer may have died, unless it closed the link itself or this node did.
	defer func() { o.removeSender(s, !s.closedByPeer && !s.closedByMonitor && parentCtx.Err() == nil) }()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { // exits on linkio.Interrupt
		err := s.readAckLoop(r)
		s.closedByPeer = errors.Is(err, io.EOF)
		return err
	})
	g.Go(func() error { // exits on ctx or linkio.Interrupt
		err := s.writeLoop(ctx)
		if ctx.Err() == nil && !errors.Is(err, ErrDrained) {
			_ = wait.Sleep(ctx, finalAckTimeout)
		}
		return err
	})
	// On a link that crosses a network, the receiver also limits the bytes in flight. The frame writer then queues what it
	// is given, and this goroutine sends it as the receiver allows.
	if s.writer.FlowControlled {
		g.Go(func() error { // exits on ctx or linkio.Interrupt
			err := s.writer.Run(ctx)
			_ = wait.Sleep(ctx, finalAckTimeout)
			return err
		})
	}
	g.Go(func() error { return s.monitorLink(ctx, drain) }) // exits on ctx, or if the link is silent
	<-ctx.Done()                                            // interrupt only now, so that I/O timeouts do not hide the first error
	linkio.Interrupt(conn)
	return g.Wait()
}

// startDrain makes the link accept no more records.
func (s *Sender) startDrain() {
	s.outlet.mu.Lock()
	defer s.outlet.mu.Unlock()
	s.draining, s.scansSinceAck = true, 0
	s.edge.health.evaluateNodes(time.Now())
	wait.Notify(s.wakeWriter)
}

// handshake sends the HELLO frame, and returns the receiver's response.
func (o *Outlet) handshake(conn net.Conn, r *bufio.Reader, h datapath.Hello) (ok wire.HelloOK, err error) {
	if err := conn.SetDeadline(time.Now().Add(link.HelloTimeout)); err != nil {
		return ok, err
	}
	hello := wire.Hello{
		Min: wire.Version, Max: wire.Version,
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
	ok, rejection, err := link.ParseResponse(t, body)
	switch {
	case err != nil:
		return ok, err
	case rejection != nil:
		return ok, &datapath.Refused{Code: rejection.Code, Text: rejection.Text}
	}
	o.recordKnownMarks(ok.LowWater)
	return ok, conn.SetDeadline(time.Time{})
}

// addSender adds a newly opened link to its edge. attempts is the receiver's limit on the attempts per record.
func (o *Outlet) addSender(s *Sender, attempts uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s.traceEvent(datapath.EventOpen, 0, s.link.CreditLimit())
	s.openedAt = time.Now()
	s.edge.senders = append(s.edge.senders, s)
	s.edge.quarantine.linksChangedAt, s.edge.quarantine.maxAttempts = s.openedAt, attempts
	s.attach()
	if s.edge.keyed != nil {
		s.edge.keyed.reroute()
	}
	s.edge.resume() // send the records that were waiting for a link
}

// attach sets up the link's attachments, which write their frames in the order of this list. The caller must hold Outlet.mu.
func (s *Sender) attach() {
	s.pause.sender, s.marks.sender, s.cancel.sender, s.suspects.sender, s.flush.sender = s, s, s, s, s
	s.edge.health.addLink(s)
	s.marks.queueKnownMarks()
	s.balancer = linkBalancer{sender: s, edgeState: &s.edge.balancer}
	if s.outlet.hasInput {
		s.announceInput()
	}
	s.attachments = link.NewAttachments(
		&s.health,                  // VITALS and STANDING
		&s.pause,                   // PAUSE
		&inputEndSender{sender: s}, // INPUT-END
		&s.marks,                   // LOW-WATER and HIGH-WATER
		&s.balancer,                // SHARE
		&s.cancel,                  // CANCEL
		&s.suspects,                // TAKEN-ACK and TRIAL
		&s.flush,                   // FLUSH
	)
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
	o.updateBatchDemand()
	e.resume()
}

// writeLoop writes batches and control frames until the link fails or is drained. It writes whatever is pending, and
// waits for more only during a writeDelay.
func (s *Sender) writeLoop(ctx context.Context) error {
	var frames []byte
	for {
		var buf *memory.Buffer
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
			first, n := buf.Seqs[0], uint64(len(buf.Seqs))
			written, err := s.writeBatch(ctx, buf, compression)
			s.finishWrite(buf, written)
			if err != nil {
				return fmt.Errorf("write batch: %w", err)
			}
			// For tests and an injected simulator bug only: treat the records as acked as soon as they are written.
			if s.outlet.cfg.DropAcks || s.outlet.cfg.Hooks.Has(datapath.BugFreedEarly) {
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
		if in := s.outlet.attachedInlet(); in != nil {
			in.DelayWrite(ctx, s.urgentWrite, s.wakeWriter)
		}
	}
}

// takePending takes the pending batch, if any, for the writer, and returns it with the edge's compression mode. The
// third result is frames with the control frames that are due appended.
func (s *Sender) takePending(frames []byte) (*memory.Buffer, topology.Compression, []byte) {
	s.outlet.mu.Lock()
	defer s.outlet.mu.Unlock()
	frames = s.attachments.AppendFrames(frames)
	buf := s.pending
	if buf == nil || !s.attachments.AdmitBatch() {
		return nil, s.edge.compression, frames
	}
	s.pending = nil
	buf.Writing, buf.SentAt = true, time.Now()
	buf.FinishFrame(s.link.MarkSent())
	s.traceSent(buf)
	if s.monitorIdle {
		s.monitorIdle = false
		wait.Notify(s.wakeMonitor)
	}
	s.edge.resume() // emitters can now start a new batch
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
	return s.draining && s.balancer.helpingCount == 0 && (s.link.Unacked() == 0 || s.link.Unacked() == s.link.Parked() && s.blocksReplacementLink())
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

// monitorLink watches a link until ctx is done. It returns an error, which closes the link, if the link is silent or
// its peer has been ejected as unhealthy. It also starts the drain when the drain channel is closed.
func (s *Sender) monitorLink(ctx context.Context, drain <-chan struct{}) error {
	tick := time.NewTicker(link.KeepaliveInterval)
	defer tick.Stop()
	for detector := (link.SilenceDetector{LastCheckAt: time.Now()}); ; {
		select {
		case <-tick.C:
			frameExpected, keepTicking := s.pollActivity()
			if detector.Check(time.Now(), frameExpected, s.gotFrame.Swap(false), s.slack()) {
				s.closedByMonitor = true
				return ErrSilent
			}
			if !keepTicking {
				tick.Stop()
			}
		case <-s.wakeMonitor:
			detector.LastCheckAt = time.Now()
			tick.Reset(link.KeepaliveInterval)
		case <-s.ejected:
			s.closedByMonitor, s.closedByEjection = true, true
			return errNodeEjected
		case <-drain:
			s.startDrain()
			drain = nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// slack returns the extra time to wait for a frame. A network connection also knows whether the peer is overloaded.
func (s *Sender) slack() time.Duration {
	if conn, ok := s.conn.(interface{ Slack() time.Duration }); ok {
		return max(conn.Slack(), s.outlet.cfg.Slack())
	}
	return s.outlet.cfg.Slack()
}

// pollActivity reports whether a frame is expected, and whether monitorLink must keep checking. If not, monitorLink
// sleeps until the next batch is written.
//
// Checks continue while a frame is expected. They also continue while the link has unacked records that lead to a
// BufferedSink, which withholds its acks until it flushes its buffer. An emitter may be blocked until those acks arrive,
// and must then ask the sink to flush. pollActivity wakes the emitters and the link's writer, so that this request is
// repeated.
func (s *Sender) pollActivity() (frameExpected, keepTicking bool) {
	s.outlet.mu.Lock()
	defer s.outlet.mu.Unlock()
	frameExpected, buffered := s.link.ExpectsFrame(), s.feedsBufferedSink() && s.link.Unacked() > 0
	if buffered {
		s.outlet.wakeEmitters()
		wait.Notify(s.wakeWriter)
	}
	s.monitorIdle = !frameExpected && !buffered
	return frameExpected, !s.monitorIdle
}

// ErrDrained means that a link has closed after a drain, with all its records acked.
var ErrDrained = errors.New("link drained")

// ErrSilent means that a link was closed because the receiver did not respond to anything written on it. The peer may
// still be alive.
var ErrSilent = errors.New("the link is stalled")

// Silence is the timeout after which a link on which no expected frame arrives is closed with ErrSilent.
const Silence = link.SilenceTimeout
