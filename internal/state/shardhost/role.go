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

	"weir/consensus"
	"weir/stream"
	"weir/stream/wire"
	"weir/topology"
)

// errMisrouted refuses a record whose sender has another view of the owners.
var errMisrouted = errors.New("another node owns the record's shard")

// RoleConfig says which role runs over the shards that this node owns in Pipeline.
type RoleConfig struct {
	Pipeline consensus.Pipeline
	Role     topology.Role
	Open     Open
	// Moved must end the context of Begin and Run before it returns. So no record is blamed for a commit that has failed.
	Moved func()
	// Misrouted must end the links to the role. A receiver retries a keyed record by itself, so nothing else brings it to its owner.
	Misrouted func()
	// Dead is for Shard.Dead.
	Dead func(context.Context, stream.Letter) error
}

// Role is the state.Role, the handler and the tap of a role on one node. It has a fixed set of shards: when that changes, a new Role takes
// its place. Handle, Run and Open may be called only after Begin, and the other methods at any time.
type Role struct {
	cfg    RoleConfig
	host   *Host
	shards []consensus.Shard // These are the ones that this node owns.
	index  []int             // It has the place in shards of each shard of the role, or -1.
	made   time.Time
	late   chan struct{} // a flag: an instance has got records after its end
	flow   *flowWatch
	begun  atomic.Pointer[[]*Instance]

	mu       sync.Mutex                  // It orders Begin with the calls whose effect must reach the instances.
	marks    map[[2]uint64]wire.LowWater // These came before Begin had ended, by source and generation.
	takeLate bool
}

// Role makes a role. The previous one of that name must be closed before Begin.
func (h *Host) Role(cfg RoleConfig) *Role {
	cfg.Pipeline.Jobs = nil // The role would keep an old backlog alive.
	r := &Role{cfg: cfg, host: h, made: time.Now(), late: make(chan struct{}, 1), marks: make(map[[2]uint64]wire.LowWater)}
	r.flow = newFlowWatch()
	r.shards = r.owned(cfg.Pipeline)
	for _, sh := range cfg.Pipeline.ShardsOf(cfg.Role.Name) {
		r.index = append(r.index, slices.Index(r.shards, sh))
	}
	return r
}

func (r *Role) owned(p consensus.Pipeline) []consensus.Shard {
	foreign := func(sh consensus.Shard) bool { return sh.Owner.Node != r.host.cfg.Self.ID }
	return slices.DeleteFunc(slices.Clone(p.ShardsOf(r.cfg.Role.Name)), foreign)
}

// Current reports whether this node owns the same shards in p, and no other node has owned one of them in between.
func (r *Role) Current(p consensus.Pipeline) bool {
	return slices.EqualFunc(r.shards, r.owned(p), func(a, b consensus.Shard) bool {
		return a.Number == b.Number && a.Born == b.Born && a.Term == b.Term
	})
}

// Begin waits until the backups agree with this node, and opens an instance for each shard. All commits last as long as ctx.
func (r *Role) Begin(ctx context.Context) error {
	var all []*Instance
	for _, sh := range r.shards {
		in, err := r.open(ctx, sh)
		if errors.Is(err, ErrMoved) {
			r.cfg.Moved()
		}
		if err != nil {
			return errors.Join(err, closeAll(all))
		}
		all = append(all, in)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, in := range all {
		in.Handler.TakeLate(r.takeLate)
		for _, m := range r.marks {
			in.lowWater(m)
		}
	}
	r.marks = nil
	r.begun.Store(&all)
	return nil
}

// Instances returns those of all its shards, or none before Begin has ended.
func (r *Role) Instances() []*Instance {
	if all := r.begun.Load(); all != nil {
		return *all
	}
	return nil
}

// Run does the instances' own work until ctx is done or one of them fails.
func (r *Role) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { // ended by ctx
		r.watchFlow(ctx)
		return nil
	})
	for _, in := range r.Instances() { // ctx ends these goroutines.
		group.Go(func() error { return in.Handler.Run(ctx) })
		group.Go(func() error { return r.watch(ctx, in) })
		if in.step != nil {
			group.Go(func() error { return in.step.Run(ctx) })
		}
	}
	return group.Wait()
}

// Handle gives each record to the sink of its shard. The shards write at the same time, so they share the wait for disks and backups.
func (r *Role) Handle(ctx context.Context, b *stream.Batch) error {
	all := r.Instances()
	if len(r.index) == 1 {
		return all[0].Handler.Handle(ctx, b)
	}
	parts := make([][]int, len(all))
	for i := range b.Records {
		to := 0 // Any shard can take a record without a key.
		if slot := b.Records[i].KeySlot; slot > 0 {
			to = r.index[consensus.ShardOf(slot-1, len(r.index))]
		}
		if to < 0 {
			r.cfg.Misrouted()
			return stream.Retry(0, errMisrouted)
		}
		parts[to] = append(parts[to], i)
	}
	var group errgroup.Group
	for i, part := range parts {
		if len(part) > 0 {
			group.Go(func() error { return all[i].Handler.HandlePart(ctx, b, part) })
		}
	}
	return group.Wait()
}

// LowWater is the OnLowWater of the role's inlet.
func (r *Role) LowWater(m wire.LowWater) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if key := [2]uint64{m.Source, m.Gen}; r.marks != nil && m.Next >= r.marks[key].Next {
		r.marks[key] = m
	}
	for _, in := range r.Instances() {
		in.lowWater(m)
	}
}

// TakeLate is [stream.SinkHandler.TakeLate] for all shards.
func (r *Role) TakeLate(on bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeLate = on
	for _, in := range r.Instances() {
		in.Handler.TakeLate(on)
	}
}

// Attach makes the role the handler of an inlet.
func (r *Role) Attach(inlet *stream.InletConfig) {
	inlet.Handler = r
	inlet.OnLowWater = r.LowWater
	inlet.OnFlush = r.OnFlush()
}

// OnFlush returns the OnFlush of the role's inlet. It is nil unless the sink may buffer: see [Open].
func (r *Role) OnFlush() func() {
	durable := r.host.cfg.Dir != "" && r.cfg.Pipeline.Owner == ""
	if durable && !HasStatefulStepDownstream(r.cfg.Pipeline.Whole(), r.cfg.Role.Name) || r.cfg.Role.Gather != topology.GatherOrder {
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

// Handlers returns that of each shard, or none before Begin has ended.
func (r *Role) Handlers() (all []*stream.SinkHandler) {
	for _, in := range r.Instances() {
		all = append(all, in.Handler)
	}
	return all
}

// HasStatefulStepDownstream reports whether a step with state may be downstream of a role.
func HasStatefulStepDownstream(p topology.Pipeline, role string) bool {
	below := p.Index().Downstream(nil, role)
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		return below[r.Name] && r.Kind == topology.KindWhole && r.Gather == topology.GatherOrder
	})
}

// Close ends the instances. Their stores stay.
func (r *Role) Close() error { return closeAll(r.Instances()) }

func closeAll(all []*Instance) (err error) {
	for _, in := range all {
		if failed := in.Sink.Close(); failed != nil {
			err = errors.Join(err, fmt.Errorf("close shard %d: %w", in.number, failed))
		}
	}
	return err
}
