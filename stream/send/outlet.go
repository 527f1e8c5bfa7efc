package send

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/internal/record/docbuffer"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/idpath"
	"weir/stream/internal/linkio"
	"weir/stream/internal/memory"
	"weir/stream/internal/meter"
	"weir/stream/internal/seqpath"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
	"weir/topology"
)

// OutletConfig configures an Outlet. Pipeline, Role, Edges and Budget are required.
type OutletConfig struct {
	Pipeline string
	Role     string
	Edges    []topology.Edge  // the edges that start at Role
	Send     topology.Send    // whether an output goes to all edges of its port, or to only one
	Budget   *datapath.Budget // the node's limit on memory for records
	// RoleInIDs is the name that stands for Role in the IDs of outputs. "" means Role. If an upstream role divides its records
	// among equivalent roles (`send: split`), those share a RoleInIDs, so that an output has the same ID whichever produced it.
	RoleInIDs string
	// Share is the maximum number of bytes of the budget that this outlet may use, and has nothing to do with work
	// stealing. 0 means all of it. A tap gets only a fraction, so that downstream roles on the same node have memory.
	Share     int64
	RecordMax int // maximum body size in bytes; 0 means RecordBytesMax
	// BlockMax is the maximum size in bytes of a tap's blocks, if they may exceed RecordMax. If it is set, only Share
	// limits the bytes in a send window, because every worker needs a block.
	BlockMax int
	// LacksTypedValues reports whether some node can neither read nor mark typed values. Outputs with such values then wait. So does
	// all input if NeedsTypedValues reports true, since it may come from such a node. Both may be nil.
	LacksTypedValues, NeedsTypedValues func() bool
	Log                                *slog.Logger // is told that outputs wait; may be nil
	// Awaited declares that a client waits for the ack of each record of this tap. A [stream.BufferedSink], which normally
	// collects records before it stores and acks them, must then not delay the acks.
	Awaited bool
	// Fail is called once, with the reason, when the run must stop because a record has failed too often or a role can
	// never work. role is the one that has failed. Fail must not block.
	Fail func(role, reason string, exitCode int)
	// OnDeadLetter is called with each record that leaves through PortDead, before its input is acked. It must not block.
	// It may be nil.
	OnDeadLetter func(stream.Out)
	// Stamp returns the headers for an output, given its input, the headers that the handler set, and the time at which
	// the handler was called. If Stamp is nil, the handler's headers are used unchanged.
	Stamp func(input *stream.Record, header map[string]string, startedAt time.Time) map[string]string
	// Slack returns how much longer than usual to wait for an ACK frame, because this process is being scheduled late.
	// nil means 0.
	Slack func() time.Duration
	Hooks *datapath.Hooks // nil except in the simulator

	DropAcks bool // test hook: release records once written, without waiting for acks

	// NoLowWater keeps low-water marks, which declare all earlier records of a tap acked, from being sent downstream.
	// It is meant for a source that skips records which a later source will send.
	NoLowWater bool
	// Pieces is set only for a source that replays the dead letters of a fork. It returns the records to send in place of
	// the one that the source read last: the dead letters of the branches that failed, and the parts of the other
	// branches, which the merge has stored. It must not block.
	Pieces func() []stream.Letter

	// OnHealth is called whenever a health finding about a downstream node changes. It runs with a lock held, and must
	// not block.
	OnHealth func(topology.Edge, health.Finding)
}

// Outlet is the sending side of one role on one node. It selects a link for each output, and retains the output until
// the downstream node has acked it, so that it can be redelivered if the link closes.
//
// An outlet has an outboundEdge for each edge of the graph that starts at its role, and each edge has a Sender for each
// downstream node. Its methods may be called concurrently.
type Outlet struct {
	cfg      OutletConfig
	roleHash uint64             // goes into the ID paths of the role's outputs
	meter    *meter.Utilization // measures busy, blocked and idle time; shared with the role's inlet
	held     *memory.HeldSet    // the outlet's buffers that are spilled to disk

	ports       atomic.Pointer[[]string]   // ports of the open edges, for checkOutput
	edgeGroups  atomic.Pointer[EdgeGroups] // summary of the edges that lead to a merge or an ordered role
	maxRTT      atomic.Int64               // longest round-trip time to a sink; see updateDownstreamRTT
	batchDemand atomic.Uint64              // see BatchDemand
	inlet       atomic.Pointer[Inlet]      // inlet of the same role; nil for a tap

	hasWarnedOfUpgrade atomic.Bool // see AwaitTypedValues

	mu         sync.Mutex
	sendMode   topology.Send
	edges      []*outboundEdge // including closed edges
	openEdges  []*outboundEdge // in the order of the graph
	lossy      lossyEdges      // the open edges that drop records instead of blocking
	sequenced  sequencedEdges  // the edges that lead to a merge or an ordered role, whose records need sequence paths
	waiters    []chan struct{} // signal channels of blocked emitters
	usedBytes  int64           // memory of the unacked records, both in senders and waiting for a link
	timer      outletTimer     // calls onTimer
	knownMarks watermark.Low   // how far each tap partition is acked, as receivers reported in their handshakes

	highWaters  watermark.High // how far each tap partition was read; shared with the inlet, with its own lock
	routes      map[topology.Edge]topology.Route
	wantedLinks map[topology.Edge]int // number of links that are open or being opened
	sources     sourceCounts          // how many partition readers emit into this outlet, by state
	failed      bool                  // the run must stop, so nacked records are not resent
	closed      bool                  // Close has discarded the unacked records

	jobPriority func(header map[string]string) int32 // see QueueByJob; may be nil

	hasInput    bool // AnnounceInput was called
	lowOnMemory bool // memory was exhausted when an emitter last blocked
}

// NewOutlet returns an outlet without links.
func NewOutlet(cfg OutletConfig) *Outlet {
	cfg.RecordMax = cmp.Or(cfg.RecordMax, stream.RecordBytesMax)
	cfg.Share = cmp.Or(cfg.Share, cfg.Budget.Max())
	if cfg.Slack == nil {
		cfg.Slack = func() time.Duration { return 0 }
	}
	o := &Outlet{cfg: cfg, knownMarks: make(watermark.Low), roleHash: idpath.RoleHash(cfg.Pipeline, cmp.Or(cfg.RoleInIDs, cfg.Role)),
		meter: meter.NewUtilization()}
	o.held = cfg.Hooks.NewHeldSet(cfg.Budget)
	o.sequenced.outlet, o.timer.onFire = o, o.onTimer
	o.wantedLinks = make(map[topology.Edge]int)
	o.Revise(cfg.Edges, cfg.Send) // opens the initial edges
	return o
}

// Output is one output on its way from an emitter to the links.
type Output struct {
	Record   wire.Record
	Port     string
	Position seqpath.Position // position among the outputs of the same input, for a downstream merge or ordered role
	// Tracker counts the unacked outputs of the input whose ack depends on this one.
	Tracker *acktrack.Tracker
}

// ackParent ties an output to the input whose ack depends on it.
type ackParent struct {
	tracker  *acktrack.Tracker // counts the input's unacked outputs
	ackGroup *seqpath.AckGroup // nil unless a downstream role acks the output together with others
	failure  *deliveryFailure  // the output's most recent failure, or nil
}

// CheckOutput returns an error if no link could carry the output, because it is too large or its port has no edge.
func (o *Outlet) CheckOutput(out *stream.Out) error {
	if limit := max(o.cfg.RecordMax, o.cfg.BlockMax); docbuffer.IsLongerThan(out.Body, out.Header, limit) && out.Buffers.UntypedBytes(out.Body) > limit {
		return fmt.Errorf("a record of %d bytes: at most %d (the record-max setting)", docbuffer.UntypedBytesOf(out.Body, out.Header), o.cfg.RecordMax)
	}
	if out.Key != nil || out.Header != nil {
		r := wire.Record{Key: out.Key, Header: out.Header}
		if err := r.Check(); err != nil {
			return err
		}
	}
	if o.HasOpenEdge(out.Port) {
		return nil
	}
	return o.noEdgeError(out.Port)
}

// HasOpenEdge reports whether an open edge starts at the port.
func (o *Outlet) HasOpenEdge(port string) bool { return slices.Contains(*o.ports.Load(), port) }

func (o *Outlet) noEdgeError(port string) error {
	return fmt.Errorf("role %s, port %q: %w", o.cfg.Role, port, stream.ErrNoEdge)
}

// Emit sends items in order. It blocks while an edge has no link with credit, window space and memory. If it returns an
// error, earlier items have still been sent.
func (o *Outlet) Emit(ctx context.Context, items []Output) error {
	for i := 0; o.cfg.OnDeadLetter != nil && i < len(items); i++ {
		o.ReportIfDeadLetter(&items[i])
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.cfg.Pieces != nil {
		return o.emitReplayedFork(ctx, &items[0])
	}
	for i := range items {
		item := &items[i]
		// Without a downstream merge or ordered role, the item needs no position, and a placeholder for "no output" is
		// not sent at all.
		if !o.FeedsAssembler() && !item.Position.NoOutput {
			if err := o.emitDirect(ctx, item); err != nil {
				return err
			}
		}
		if o.FeedsAssembler() { // checked again, because the edges may have changed while emitDirect blocked
			if err := o.sequenced.emit(ctx, item); err != nil {
				return err
			}
		}
	}
	return nil
}

// emitDirect sends an item, one edge after another, on the direct edges (usesFastPath): those that are open, are not
// lossy, and lead to no merge or ordered role. It then sends the item on those lossy edges that can take it.
func (o *Outlet) emitDirect(ctx context.Context, item *Output) error {
	sent := false
	for k := 0; k < len(o.edges) && !(sent && o.isSplit()); k++ { // o.edges may grow while emitRecord blocks
		e := o.edges[k]
		if !e.usesFastPath || e.spec.Port != item.Port || e.isSkippedBySplit(&item.Record) {
			continue
		}
		// Each copy records in its lineage which edge it took, so that a sink can tell the copies of a record apart. e.kind
		// is the edge's routing strategy, plain or keyed.
		done, err := e.kind.emitRecord(ctx, e.withForkPath(item.Record), ackParent{tracker: item.Tracker})
		if err != nil {
			return err
		}
		// If the edge was closed while emitRecord blocked, start over, since another edge may have replaced it.
		if sent = sent || done; !sent {
			k = -1
		}
	}
	item.Position.SentDirect = o.lossy.sendItem(item) || sent
	if !item.Position.SentDirect && !o.FeedsAssembler() { // the port's last edge was closed after checkOutput
		return o.noEdgeError(item.Port)
	}
	return nil
}

// TryEmit sends one item without blocking. Either all its edges take the item, or none does and TryEmit returns
// ErrBusy.
func (o *Outlet) TryEmit(item *Output) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.FeedsAssembler() { // the edges have changed since the handler was called
		if busy, err := o.sequenced.trySend(item); busy == nil { // busy is the edge that lacks capacity
			return err
		}
		return stream.ErrBusy
	}
	size := wire.RecordBytes(&item.Record)
	targets := make([]*outboundEdge, 0, 8) // stays on the stack
	for _, e := range o.edges {
		if !e.usesFastPath || e.spec.Port != item.Port || e.isSkippedBySplit(&item.Record) {
			continue
		}
		if !e.kind.canAccept(size, false) {
			return stream.ErrBusy
		}
		if targets = append(targets, e); o.isSplit() {
			break
		}
	}
	if !o.lossy.sendItem(item) && len(targets) == 0 {
		return o.noEdgeError(item.Port)
	}
	for _, e := range targets { // may exceed the budget, because all edges checked the same free memory
		e.kind.sendAccepted(e.withForkPath(item.Record), ackParent{tracker: item.Tracker})
	}
	return nil
}

// isSplit reports whether each output goes to only one of its port's edges.
func (o *Outlet) isSplit() bool { return o.sendMode == topology.SendSplit }

// waitForCapacity releases o.mu, and blocks until something may have freed capacity: a record was acked or written, or
// a link opened. If the node is short of memory for a record of size bytes, it also returns when memory has been
// released since the caller read releaseSeq from Budget.ReleaseCount.
func (o *Outlet) waitForCapacity(ctx context.Context, size int, releaseSeq uint64) error {
	ready := make(chan struct{}, 1)
	o.waiters = append(o.waiters, ready)
	o.endWriteDelays()
	o.lowOnMemory = !o.hasMemoryFor(newBufferBytes(size))
	// A BufferedSink downstream identifies itself by advertising this very long round-trip time. Ask it to flush if only
	// its acks can unblock this emitter.
	if o.DownstreamRTT() >= linkio.BufferedSinkRTT {
		o.flushIfBlocked(size)
	}
	o.cfg.Budget.Memory.NotifyOnRelease(ready, newBufferBytes(size), releaseSeq)
	o.mu.Unlock()
	defer o.mu.Lock()
	o.meter.AddBlocked(1)
	defer o.meter.AddBlocked(-1)
	select {
	case <-ready:
		return nil
	case <-ctx.Done():
		o.cfg.Budget.Memory.CancelNotify(ready)
		o.mu.Lock()
		defer o.mu.Unlock()
		o.waiters = slices.DeleteFunc(o.waiters, func(c chan struct{}) bool { return c == ready })
		return context.Cause(ctx)
	}
}

// endWriteDelays makes all links write their pending batches. The caller must hold o.mu.
func (o *Outlet) endWriteDelays() {
	for _, e := range o.edges {
		for _, s := range e.senders {
			if s.pending != nil {
				wait.Notify(s.urgentWrite)
			}
		}
	}
}

// wakeEmitters wakes all blocked emitters, so that they check for capacity again.
func (o *Outlet) wakeEmitters() {
	for _, ready := range o.waiters {
		wait.Notify(ready)
	}
	o.waiters = o.waiters[:0]
}

// hasMemoryFor reports whether both the outlet's limit and the node's budget allow size more bytes.
func (o *Outlet) hasMemoryFor(size int64) bool {
	return o.usedBytes+size <= o.cfg.Share && o.cfg.Budget.Memory.Used.Load()+size <= o.cfg.Budget.Max()
}

// Writable reports whether every open edge could take a small record now.
func (o *Outlet) Writable() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !slices.ContainsFunc(o.edges, func(e *outboundEdge) bool { return !e.closed && !e.kind.canAccept(1, false) })
}

// charge adds bytes, which may be negative, to the memory usage of the outlet and of its budget.
func (o *Outlet) charge(bytes int64) {
	o.usedBytes += bytes
	o.cfg.Budget.Memory.Charge(bytes)
}

// findEdge returns the state of the given edge, or nil if the outlet does not have it.
func (o *Outlet) findEdge(edge topology.Edge) *outboundEdge {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.findEdgeLocked(edge)
}

// findEdgeLocked is like findEdge, but the caller must hold o.mu.
func (o *Outlet) findEdgeLocked(edge topology.Edge) *outboundEdge {
	for _, e := range o.edges {
		if e.spec.Port == edge.Port && e.spec.To == edge.To {
			return e
		}
	}
	return nil
}

// moveToDisk switches a buffer of the outlet to the copy that SpillIfOverBudget has made. It returns the change in the
// bytes to charge. The caller must hold o.mu.
func (o *Outlet) moveToDisk(buf *memory.Buffer, mapped []byte, held *memory.Held) (delta int64) {
	if held == nil || !o.held.Add(held) {
		return 0
	}
	delta = int64(len(mapped) - cap(buf.Data))
	o.cfg.Budget.Buffers.Put(&memory.Buffer{Data: buf.Data})
	buf.MoveTo(mapped)
	buf.Held = held
	return delta
}

// closeHeldBuffers frees the spilled buffers of a closed outlet, once its last link has closed. The caller must hold
// o.mu.
func (o *Outlet) closeHeldBuffers() {
	for _, e := range o.edges {
		if len(e.senders) > 0 {
			return
		}
	}
	o.held.Close()
	o.held.FreeDisk()
}

// Known returns the highest low-water mark of a generation that downstream nodes know of. Receivers report their marks
// when links to them are opened. A restarting source resumes from that mark if it is higher than the checkpoint in the
// cluster's log.
func (o *Outlet) Known(source, gen uint64) (wire.LowWater, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if m := o.knownMarks.Find(watermark.GenerationID{Source: source, Gen: gen}); m != nil {
		return *m, true
	}
	return wire.LowWater{}, false
}

// recordKnownMarks stores the low-water marks that a receiver reported in its handshake.
func (o *Outlet) recordKnownMarks(marks []wire.LowWater) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, m := range marks {
		o.knownMarks.Raise(m)
	}
}
