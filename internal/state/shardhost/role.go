package shardhost

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/consensus/state"
	"weir/stream"
	"weir/stream/receive"
	"weir/stream/sinkhandler"
	"weir/stream/wire"
	"weir/topology"
)

// errMisrouted rejects a record whose sender has a different view of which nodes own the shards.
var errMisrouted = errors.New("another node owns the record's shard")

// RoleConfig specifies a role to run over the shards that this node owns in Pipeline.
type RoleConfig struct {
	Pipeline state.Pipeline
	Role     topology.Role
	Open     Open // a function that creates the role's sink and tap over one shard
	// Moved is called when a shard has moved to another node. It must cancel the contexts of Begin and Run before it
	// returns. Otherwise the commit that has failed for this reason would count as a failed attempt of its records.
	Moved func()
	// Misrouted is called when a record arrives for a shard of another node. It must close the links to the role.
	// Otherwise the receiver would retry the keyed record locally, and it would never reach the shard's owner.
	Misrouted func()
	// Dead stores a dead letter that belongs to no input record, such as an output row of an aggregate that is too large.
	// Each shard gets this function.
	Dead func(context.Context, stream.Letter) error
}

// Role runs a stateful role over the shards that this node owns. It has an Instance for each shard, which consists of a
// sink that applies records to the shard's store, and a tap that reads the committed output from it. Role implements
// state.Role. It dispatches incoming records to those sinks, and combines those taps into one tap, which has a partition
// for each shard.
//
// The set of shards is fixed. When the node gains or loses a shard, a new Role replaces this one, and senders redeliver
// their unacked records. Handle, Run and the tap's Open may be called only after Begin, and the other methods at any time.
type Role struct {
	cfg            RoleConfig
	host           *Host
	shards         []state.Shard // the shards that this node owns
	shardIndex     []int         // maps a shard number to its index in shards, or to -1 if another node owns it
	createdAt      time.Time
	lateRecords    chan struct{}               // signaled when an instance receives records although its input had ended
	progressPoller *progressPoller             // polls how far upstream nodes have got, which steps with time windows need
	instances      atomic.Pointer[[]*Instance] // parallel to shards; nil until Begin has returned

	// handleMu is shared by the calls of Handle, and held exclusively by HasStoredFrom.
	handleMu sync.RWMutex

	// mu protects the fields below. Begin holds it while it publishes the instances, so that they miss no concurrent call of
	// LowWater or TakeLate.
	mu              sync.Mutex
	pendingLowWater map[[2]uint64]wire.LowWater // low-water marks received before Begin returned, by source and generation
	acceptLate      bool                        // the last value passed to TakeLate
}

// Role creates a Role on this host. The previous Role with the same name must be closed before the new one is
// started.
func (h *Host) Role(cfg RoleConfig) *Role {
	cfg.Pipeline.Jobs = nil // The role would otherwise keep an old backlog of jobs in memory.
	r := &Role{cfg: cfg, host: h, createdAt: time.Now(), lateRecords: make(chan struct{}, 1), pendingLowWater: make(map[[2]uint64]wire.LowWater)}
	r.progressPoller = newProgressPoller()
	r.shards = r.ownedShards(cfg.Pipeline)
	for _, sh := range cfg.Pipeline.ShardsOf(cfg.Role.Name) {
		r.shardIndex = append(r.shardIndex, slices.Index(r.shards, sh))
	}
	return r
}

// ownedShards returns the role's shards that this node owns in p.
func (r *Role) ownedShards(p state.Pipeline) []state.Shard {
	ownedElsewhere := func(sh state.Shard) bool { return sh.Owner.Node != r.host.cfg.Self.ID }
	return slices.DeleteFunc(slices.Clone(p.ShardsOf(r.cfg.Role.Name)), ownedElsewhere)
}

// Current reports whether the role is still up to date: this node still owns exactly the role's shards in p, and no
// other node has owned one of them in between.
func (r *Role) Current(p state.Pipeline) bool {
	return slices.EqualFunc(r.shards, r.ownedShards(p), func(a, b state.Shard) bool {
		// CreatedIndex is the log index at which the shard was created, and Term changes with each new owner.
		return a.Number == b.Number && a.CreatedIndex == b.CreatedIndex && a.Term == b.Term
	})
}

// Begin waits until the backups have the same content as this node, and opens an instance for each shard. ctx also
// bounds all later commits.
func (r *Role) Begin(ctx context.Context) error {
	var instances []*Instance
	for _, sh := range r.shards {
		inst, err := r.openInstance(ctx, sh)
		if errors.Is(err, ErrMoved) {
			r.cfg.Moved()
		}
		if err != nil {
			return errors.Join(err, closeInstances(instances))
		}
		instances = append(instances, inst)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, inst := range instances {
		inst.Handler.TakeLate(r.acceptLate)
		for _, mark := range r.pendingLowWater {
			inst.applyLowWater(mark)
		}
	}
	r.pendingLowWater = nil
	r.instances.Store(&instances)
	return nil
}

// Instances returns the instances of all owned shards, or nil before Begin has returned.
func (r *Role) Instances() []*Instance {
	if instances := r.instances.Load(); instances != nil {
		return *instances
	}
	return nil
}

// Run does the background work of the instances until ctx is done or one of them fails.
func (r *Role) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { // exits when ctx is done
		r.runProgressPoller(ctx)
		return nil
	})
	for _, inst := range r.Instances() { // These goroutines exit when ctx is done.
		group.Go(func() error { return inst.Handler.Run(ctx) })
		group.Go(func() error { return r.watchInstance(ctx, inst) })
		if inst.stepSink != nil {
			group.Go(func() error { return inst.stepSink.Run(ctx) })
		}
	}
	return group.Wait()
}

// Handle dispatches each record to the sink of its shard. The shards write concurrently, so their waits for disks and
// backups overlap.
func (r *Role) Handle(ctx context.Context, b *stream.Batch) error {
	r.handleMu.RLock()
	defer r.handleMu.RUnlock()
	instances := r.Instances()
	if len(r.shardIndex) == 1 {
		return instances[0].Handler.Handle(ctx, b)
	}
	recordsByShard := make([][]int, len(instances))
	for i := range b.Records {
		target := 0                                 // Any shard can accept a record without a key.
		if slot := b.Records[i].KeySlot; slot > 0 { // KeySlot is the key's slot plus one, or 0 without a key.
			target = r.shardIndex[state.ShardOf(slot-1, len(r.shardIndex))]
		}
		if target < 0 {
			r.cfg.Misrouted()
			return stream.Retry(0, errMisrouted)
		}
		recordsByShard[target] = append(recordsByShard[target], i)
	}
	var group errgroup.Group
	for i, indices := range recordsByShard {
		if len(indices) > 0 {
			group.Go(func() error { return instances[i].Handler.HandlePart(ctx, b, indices) })
		}
	}
	return group.Wait()
}

// LowWater passes a low-water mark, below which all records of a source are acked, to all instances. It is the
// OnLowWater callback of the role's inlet.
func (r *Role) LowWater(mark wire.LowWater) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if key := [2]uint64{mark.Source, mark.Gen}; r.pendingLowWater != nil && mark.Next >= r.pendingLowWater[key].Next { // Keep the highest mark.
		r.pendingLowWater[key] = mark
	}
	for _, inst := range r.Instances() {
		inst.applyLowWater(mark)
	}
}

// TakeLate makes all shards accept late records, or stop doing so. A record is late if it arrives after its source
// record was acked, as it can over a lossy edge. See [sinkhandler.Handler.TakeLate].
func (r *Role) TakeLate(on bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.acceptLate = on
	for _, inst := range r.Instances() {
		inst.Handler.TakeLate(on)
	}
}

// Attach makes the role the handler of an inlet, the receiving end of its links.
func (r *Role) Attach(inlet *receive.InletConfig) {
	inlet.Handler = r
	inlet.OnLowWater = r.LowWater
	inlet.OnFlush = r.OnFlush()
}

// OnFlush returns the callback for a flush request, which an upstream role sends when it is waiting for acks. A stateful
// step that delays its acks until its output is acked passes the request on, so that sinks further downstream flush their
// buffers.
//
// OnFlush returns nil if the role needs no such callback. Only a stateful step can need one, and only if its state is
// not durable, or if another stateful step is downstream of it.
func (r *Role) OnFlush() func() {
	// The state is not durable if the node has no data directory, or if the pipeline ends with the CLI command that started
	// it, whose node is then its Owner.
	durable := r.host.cfg.Dir != "" && r.cfg.Pipeline.Owner == ""
	// AssemblyOrder, which means ordered input, marks a stateful step.
	if durable && !HasStatefulStepDownstream(r.cfg.Pipeline.WithDraining(), r.cfg.Role.Name) || r.cfg.Role.Assembly != topology.AssemblyOrder {
		return nil
	}
	return func() {
		for _, h := range r.Handlers() {
			if flush := h.OnFlush(); flush != nil {
				flush()
			}
		}
	}
}

// Handlers returns the handler of each shard, or nil before Begin has returned.
func (r *Role) Handlers() (handlers []*sinkhandler.Handler) {
	for _, inst := range r.Instances() {
		handlers = append(handlers, inst.Handler)
	}
	return handlers
}

// HasStatefulStepDownstream reports whether a step with state may be downstream of a role.
func HasStatefulStepDownstream(p topology.Pipeline, role string) bool {
	downstream := p.Index().Downstream(nil, role) // nil: the search stops at no role
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		// The graph has no separate kind for a stateful step. Such a step is a whole-input role with ordered input.
		return downstream[r.Name] && r.Kind == topology.KindWhole && r.Assembly == topology.AssemblyOrder
	})
}

// Close closes the instances. Their stores are retained.
func (r *Role) Close() error { return closeInstances(r.Instances()) }

func closeInstances(instances []*Instance) (err error) {
	for _, inst := range instances {
		if closeErr := inst.Sink.Close(); closeErr != nil {
			err = errors.Join(err, fmt.Errorf("close shard %d: %w", inst.shardNumber, closeErr))
		}
	}
	return err
}
