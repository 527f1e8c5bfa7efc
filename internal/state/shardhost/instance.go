package shardhost

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/state"
	"weir/internal/state/replica"
	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/wire"
)

// Instance is a role over one shard.
type Instance struct {
	Tap     stream.SpoolTap
	Sink    stream.Sink
	Handler *stream.SinkHandler // Each shard has its own, since what a sink has seen moves with its state.

	step   state.StepSink // It is Sink, or nil.
	number int
	store  *guarded
}

func (r *Role) open(ctx context.Context, sh consensus.Shard) (*Instance, error) {
	cfg := &r.host.cfg
	pipeline := r.cfg.Pipeline.Name
	m, owner, err := r.host.own(ctx, storeName(pipeline, sh))
	if err != nil {
		return nil, err
	}
	err = wait.Until(ctx, r.host.Changed, func() bool { return !r.host.Waits() }) // Open may make files of its own.
	if err != nil {
		return nil, err
	}
	log := cfg.Log.With("role", sh.Role, "shard", sh.Number)
	in := &Instance{number: sh.Number, store: &guarded{owner: owner, local: m.local, role: ctx, moved: r.cfg.Moved}}
	in.Tap, in.Sink, err = r.cfg.Open(in.store, Shard{
		Pipeline: pipeline,
		Role:     sh.Role,
		Index:    sh.Number,
		Records:  r.cfg.Role.Records,
		Kept:     func() bool { return r.host.keeps(*m.shard.Load()) },
		Dead:     r.cfg.Dead,
		State:    cfg.Ledger.State,
		Flow:     r.flow.get,
		Hooks:    cfg.Hooks,
		Log:      log,
	})
	if err != nil {
		return nil, err
	}
	in.step, _ = in.Sink.(state.StepSink)
	in.Handler = stream.NewSinkHandler(stream.SinkHandlerConfig{Sink: in.Sink, Log: log, Hooks: cfg.Hooks})
	return in, nil
}

// keeps reports whether the state of a shard outlasts this process.
func (h *Host) keeps(sh consensus.Shard) bool {
	return h.cfg.Dir != "" || sh.Backup.Node != "" || sh.Owner.Node != h.cfg.Self.ID
}

// watch tells the role when an instance gets late records, or loses its store.
func (r *Role) watch(ctx context.Context, in *Instance) error {
	for {
		select {
		case <-in.Tap.Late():
			wait.Notify(r.late)
		case <-in.store.owner.Done():
			r.cfg.Moved()
			return ErrMoved
		case <-ctx.Done():
			return nil
		}
	}
}

func (in *Instance) lowWater(m wire.LowWater) {
	in.Handler.ForgetBelow(m)
	if in.step != nil {
		in.step.LowWater(m)
	}
}

// guarded is the store of an instance. It ends the role before the instance learns that its node is deposed, so that this error never
// fails a record or the pipeline.
type guarded struct {
	owner *replica.Owner
	local *store.Local
	role  context.Context
	moved func()

	commits atomic.Int32 // So many are under way.
	since   atomic.Int64 // They have made no progress since this Unix time in nanoseconds.
}

func (g *guarded) Get(key []byte) ([]byte, bool, error) {
	value, found, err := g.owner.Get(key)
	return value, found, g.check(err)
}

func (g *guarded) Scan(from, to []byte, yield func(key, value []byte) bool) error {
	return g.check(g.owner.Scan(from, to, yield))
}

// Commit ignores the caller's context. A commit that is given up deposes the owner, and a reader's context ends before that of its role.
func (g *guarded) Commit(_ context.Context, b *store.Batch) error {
	if g.commits.Load() == 0 {
		g.since.Store(time.Now().UnixNano())
	}
	g.commits.Add(1)
	err := g.owner.Commit(g.role, b)
	g.since.Store(time.Now().UnixNano())
	g.commits.Add(-1)
	return g.check(err)
}

// CheckRoom is [store.Local.CheckRoom].
func (g *guarded) CheckRoom() { g.local.CheckRoom() }

func (g *guarded) check(err error) error {
	if err == nil {
		return nil
	}
	select {
	case <-g.owner.Done():
		g.moved()
	default:
		if errors.Is(err, replica.ErrDeposed) {
			g.moved()
		}
	}
	return err
}

// waited returns how long commits have made no progress.
func (g *guarded) waited() time.Duration {
	if g.commits.Load() == 0 {
		return 0
	}
	return time.Since(time.Unix(0, g.since.Load()))
}
