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
	"weir/stream/wire"
	"weir/topology"
)

const (
	// helloTimeout is how long either end of a link waits for the other's first frame.
	helloTimeout = 5 * time.Second
	// readBytes is the read buffer of a link's data direction. It is small, since what passes through it is copied twice.
	readBytes = 4 << 10
	// ackReadBytes is that of its ack direction, whose frames are small.
	ackReadBytes = 4 << 10
	// lastWord is how long a link that cannot be written waits for the peer's last acks, and for the end of the stream that
	// says that the peer ended the link.
	lastWord = 100 * time.Millisecond
	// creditAheadMax is the most a receiver may grant beyond what it took.
	creditAheadMax = 1 << 20
)

// Refused is a receiver's answer to a HELLO that it does not accept.
type Refused struct {
	Code wire.Code
	Text string
}

func (r *Refused) Error() string { return "link refused: " + r.Text }

// ErrDrained says that a link ended because it was to drain, and all its records were acked.
var ErrDrained = errors.New("link drained")

// Sender is the sending end of a link: it writes what the outlet places on it and keeps each
// record until it is acked. Its balancer steals work, and its health keeps records from a sick peer.
// The outlet's mu guards all fields below the first group.
type Sender struct {
	o           *Outlet
	e           *outEdge
	peer        topology.NodeID
	incarnation uint64 // of the peer's role: each of its starts has another
	capacity    uint64 // the most records that the peer's handlers have at once
	version     uint64 // of the link protocol
	conn        net.Conn
	out         *outflow
	self        Hello         // what it said first
	wake        chan struct{} // a flag: something to write, or draining
	stirred     chan struct{} // a flag: listen has something to wait for again
	evicted     chan struct{} // a flag: listen is to end the link, since the peer is sick

	since        time.Time // when the link was opened
	win          window
	pending      *chunk  // being filled
	lowWaterDue  []genID // those whose low-water mark is to be sent
	cancelDue    bool    // a CANCEL is to be sent
	cancelCut    bool    // the last one had no room for all ranges
	taken, limit uint64  // absolute, as the receiver said
	pinned, live int64   // bytes of its chunks, and of the un-acked records in them
	packed       int64   // what was pinned when packing was last tried
	suspects     linkSuspects
	distance     distance
	flushes      flushes
	balancer     linkBalancer
	health       linkHealth
	quiet        int     // looks at its records since the last one was acked, or the drain began
	highWaterDue []genID // generations whose high-water mark is to be sent
	draining     bool
	idle         bool // listen does not look until it is stirred
	spoke        bool // an ACK has come
	overdrawn    bool // as its last ACK says

	heard atomic.Bool // a frame has come since listen looked last

	// The peer, or listen, ended the link. In both cases the peer lives. These are set before Serve returns.
	ended, silent bool
}

// Hello describes a link to its receiver.
type Hello struct {
	Link       topology.Link
	Boot       uint64
	Generation uint64
	Epoch      uint64

	FirstRelease bool // the receiver runs release 0.1.0
}

// Serve opens a link on conn and runs it until ctx is done or the link breaks. After drain is closed, it takes no more records
// and returns ErrDrained when all are acked. Its un-acked records go to other links. It closes conn.
func (o *Outlet) Serve(ctx context.Context, conn net.Conn, h Hello, drain <-chan struct{}) error {
	defer conn.Close()
	e := o.edge(h.Link.Edge)
	if e == nil {
		return fmt.Errorf("role %s has no edge %v", o.cfg.Role, h.Link.Edge)
	}
	r := bufio.NewReaderSize(conn, ackReadBytes)
	stop := context.AfterFunc(ctx, func() { expire(conn) })
	ok, err := o.greet(conn, r, h)
	if !stop() || err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	s := &Sender{o: o, e: e, peer: h.Link.To, conn: conn, self: h, wake: make(chan struct{}, 1), stirred: make(chan struct{}, 1),
		out:         newOutflow(conn, ok.Version, h.FirstRelease, &o.cfg.Budget.codecs),
		evicted:     make(chan struct{}, 1),
		incarnation: ok.Incarnation, capacity: ok.Capacity, limit: ok.Limit, version: ok.Version}
	o.connect(s, max(ok.Attempts, 1))
	running := ctx
	defer func() { o.disconnect(s, !s.ended && !s.silent && running.Err() == nil) }()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { // ended by the deadline
		err := s.readAcks(r)
		s.ended = errors.Is(err, io.EOF)
		return err
	})
	g.Go(func() error { // ended by ctx or the deadline
		err := s.write(ctx)
		if ctx.Err() == nil && !errors.Is(err, ErrDrained) {
			_ = wait.Sleep(ctx, lastWord)
		}
		return err
	})
	if s.out.far {
		g.Go(func() error { // ended by ctx or the deadline
			err := s.out.run(ctx)
			_ = wait.Sleep(ctx, lastWord)
			return err
		})
	}
	g.Go(func() error { return s.listen(ctx, drain) }) // ended by ctx, or silence
	<-ctx.Done()                                       // only now, so that the timeouts do not hide the first error
	expire(conn)
	return g.Wait()
}

// expire makes all reads and writes on conn fail from now on. Nobody may close a stream while another goroutine writes it.
func expire(conn net.Conn) { _ = conn.SetDeadline(time.Unix(1, 0)) }

// drain takes no more records.
func (s *Sender) drain() {
	s.o.mu.Lock()
	defer s.o.mu.Unlock()
	s.draining, s.quiet = true, 0
	s.e.health.review(time.Now())
	wait.Notify(s.wake)
}

func (o *Outlet) edge(edge topology.Edge) *outEdge {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.edgeLocked(edge)
}

// edgeLocked is edge; the caller has mu.
func (o *Outlet) edgeLocked(edge topology.Edge) *outEdge {
	for _, e := range o.edges {
		if e.edge.Port == edge.Port && e.edge.To == edge.To {
			return e
		}
	}
	return nil
}

// greet sends HELLO and returns the answer.
func (o *Outlet) greet(conn net.Conn, r *bufio.Reader, h Hello) (ok wire.HelloOK, err error) {
	if err := conn.SetDeadline(time.Now().Add(helloTimeout)); err != nil {
		return ok, err
	}
	hello := wire.Hello{
		Min: wire.Version, Max: wire.VersionRepeats,
		Pipeline: h.Link.Pipeline, From: h.Link.Edge.From, Port: h.Link.Edge.Port, To: h.Link.Edge.To,
		Boot: h.Boot, Generation: h.Generation, Epoch: h.Epoch, RecordMax: uint64(o.cfg.RecordMax),
	}
	if _, err := conn.Write(hello.Append(nil)); err != nil {
		return ok, fmt.Errorf("send hello: %w", err)
	}
	t, body, err := readFrame(r, nil, o.cfg.RecordMax)
	if err != nil {
		return ok, fmt.Errorf("wait for hello-ok: %w", err)
	}
	switch t {
	case wire.TypeHelloOK:
		ok, err := wire.ParseHelloOK(body)
		if err != nil || ok.Version < hello.Min || ok.Version > hello.Max || ok.Limit > creditAheadMax {
			return ok, fmt.Errorf("hello-ok of version %d, limit %d: %w", ok.Version, ok.Limit, errors.Join(wire.ErrBad, err))
		}
		o.learn(ok.LowWater)
		return ok, conn.SetDeadline(time.Time{})
	case wire.TypeHelloErr:
		refusal, err := wire.ParseHelloErr(body)
		if err != nil {
			return ok, err
		}
		return ok, &Refused{refusal.Code, refusal.Text}
	}
	return ok, fmt.Errorf("frame of type %d instead of hello-ok: %w", t, wire.ErrBad)
}

func (o *Outlet) connect(s *Sender, attempts uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s.watch(EventOpen, 0, s.limit)
	s.since = time.Now()
	s.e.senders = append(s.e.senders, s)
	s.e.quarantine.changed, s.e.quarantine.attempts = s.since, attempts
	s.balancer = linkBalancer{link: s, edge: &s.e.balancer}
	s.e.health.linked(s)
	for m := range s.e.lowWaters.all {
		s.lowWaterRose(m)
	}
	for _, id := range o.highWaters.generations() {
		s.queueHighWater(id)
	}
	if s.e.keyed != nil {
		s.e.keyed.reroute()
	}
	s.e.resume()
}

// disconnect takes a link out, and leaves its un-acked records to the edge; died says that its peer may be dead.
func (o *Outlet) disconnect(s *Sender, died bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s.watch(EventClose, 0, 0)
	e := s.e
	e.senders = slices.DeleteFunc(e.senders, func(other *Sender) bool { return other == s })
	e.quarantine.changed = time.Now()
	s.balancer.endLoans()
	if e.kind.senderEnded(s, died); o.closed {
		o.closeStash()
	}
	e.health.unlinked(s)
	o.measure()
	e.resume()
}

// lowWaterRose has the writer send a low-water mark, or a later one of its generation.
func (s *Sender) lowWaterRose(m wire.LowWater) {
	if id := (genID{m.Source, m.Gen}); !slices.Contains(s.lowWaterDue, id) {
		s.lowWaterDue = append(s.lowWaterDue, id)
	}
	wait.Notify(s.wake)
}

// untaken is the records sent that no handler has taken yet.
func (s *Sender) untaken() uint64 { return s.win.next - s.taken }

// write writes what is pending, never waiting for more.
func (s *Sender) write(ctx context.Context) error {
	var frames []byte
	for {
		var c *chunk
		var how topology.Compression
		c, how, frames = s.takePending(frames[:0])
		if len(frames) > 0 {
			if err := s.out.write(ctx, frames); err != nil {
				if c != nil {
					s.wrote(c, 0) // all its records may be cancelled
				}
				return fmt.Errorf("write control frames: %w", err)
			}
		}
		if c != nil {
			first, n := c.seqs[0], uint64(len(c.seqs))
			written, err := s.out.writeBatch(ctx, c.buf, how)
			s.wrote(c, written)
			if err != nil {
				return fmt.Errorf("write batch: %w", err)
			}
			if s.o.cfg.dropAcks || s.o.cfg.Hooks.Has(BugFreedEarly) {
				_, _ = s.acked(&wire.Ack{Acked: []wire.Range{{Lo: first, Hi: first + n}}}, nil)
			}
			continue
		}
		if s.drained() {
			return cmp.Or(s.out.awaitParts(ctx, 0), ErrDrained)
		}
		if err := wait.For(ctx, s.wake); err != nil {
			return err
		}
	}
}

// takePending takes the pending chunk for the writer, and appends the other frames that are due.
func (s *Sender) takePending(frames []byte) (*chunk, topology.Compression, []byte) {
	s.o.mu.Lock()
	defer s.o.mu.Unlock()
	frames = s.health.appendStanding(frames)
	for _, id := range s.lowWaterDue {
		if m := s.e.lowWaters.find(id); m != nil {
			frames = m.Append(frames)
		}
	}
	s.lowWaterDue = s.lowWaterDue[:0]
	frames = s.appendHighWaters(frames)
	frames = s.balancer.appendDue(frames)
	if s.cancelDue {
		frames = s.appendCancel(frames)
	}
	if s.suspects.clears(s.taken) {
		s.suspects.cleared = s.taken
		frames = wire.TakenAck{Below: s.taken}.Append(frames)
	}
	if s.buffered() && s.flushDue() {
		frames = wire.AppendFlush(frames)
	}
	c := s.pending
	if s.suspects.holdsUp() {
		c = nil
	}
	if c != nil {
		s.pending = nil
		s.suspects.written = s.suspects.placed
		c.writing, c.at = true, time.Now()
		c.finish(s.win.next >= s.limit)
		s.watchSent(c)
		if s.idle {
			s.idle = false
			wait.Notify(s.stirred)
		}
		s.e.resume() // there is room for a new chunk
	}
	return c, s.e.compress, frames
}

// drained reports whether a link that drains has ended. It also ends if all its records wait at a role that gathers, while the
// records that they wait for may need the next link.
func (s *Sender) drained() bool {
	s.o.mu.Lock()
	defer s.o.mu.Unlock()
	return s.draining && s.balancer.borrowed == 0 && (s.win.records == 0 || s.win.records == s.win.parked && s.blocks())
}

// blocks reports whether records may wait for the link that comes after this one; the caller has the outlet's mu. Where the last
// node of a role leaves, that is so when the node has acked what it can.
func (s *Sender) blocks() bool {
	if k := s.e.keyed; k != nil {
		return slices.ContainsFunc(k.slots[:], func(sl outSlot) bool { return sl.owner == s || sl.owner == nil && s.quiet > 1 })
	}
	return !slices.ContainsFunc(s.e.senders, func(other *Sender) bool { return !other.draining })
}
