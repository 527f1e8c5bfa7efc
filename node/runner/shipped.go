package runner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/node/report"
	"weir/topology"
)

// Roles that the log has a Spec of: see Config.Receive. Only Runner.Run calls the methods of Runner in this file.

// A node that cannot start a role tries again, first after receiveRetryMin: somebody may install what it lacks.
const receiveRetryMin, receiveRetryMax = 500 * time.Millisecond, 10 * time.Second

// Maker makes a role of a pipeline.
type Maker = func(topology.Pipeline, topology.Role) (Role, error)

var (
	errArriving = errors.New(report.Arriving)
	errShipped  = errors.New("the pipeline has another program for it")
)

// edition is what a role with a Spec is made from.
type edition struct {
	created               uint64
	spec, bundle, records string
}

// parcel is an edition of a role that this node receives, or has.
type parcel struct {
	edition
	cancel context.CancelFunc // the runner no longer wants it
	got    atomic.Pointer[received]
	users  atomic.Int32 // the runner, and each handler made from it; the last one releases the files
}

// received is what Config.Receive has returned.
type received struct {
	maker   Maker
	release func()
	err     error
}

// drop gives up one use.
func (pc *parcel) drop() {
	if pc.users.Add(-1) == 0 && pc.got.Load() != nil && pc.got.Load().err == nil {
		pc.got.Load().release()
	}
}

// make makes the role, if it has arrived.
func (pc *parcel) make(p topology.Pipeline, r topology.Role) (Role, error) {
	switch got := pc.got.Load(); {
	case got == nil:
		return Role{}, errArriving
	case got.err != nil:
		return Role{}, got.err
	default:
		return got.maker(p, r)
	}
}

// relayed gives a role of the parcel a relay as its handler, and returns the result of relay.pass. The parcel may be nil.
func (pc *parcel) relayed(cfg Role) (_ Role, replaced <-chan struct{}) {
	if pc != nil && cfg.Handler != nil {
		r := new(relay)
		cfg.Handler, replaced = r, r.pass(cfg.Handler)
	}
	return cfg, replaced
}

// receives reports whether this node serves a role by its Spec. That comes before a role of the same name in its own file.
func (rn *Runner) receives(p consensus.Pipeline, r topology.Role) bool {
	return r.Spec != "" && rn.Receive != nil && p.Home == "" && r.Lacks(rn.Self) == ""
}

// order returns the parcel of a role as the pipeline has it now, and begins to receive it if it is new. nil: this node receives none.
func (rn *Runner) order(ctx context.Context, p consensus.Pipeline, r topology.Role) *parcel {
	key, wanted := Key{p.Name, r.Name}, edition{p.Created, r.Spec, p.BundleOf(r), r.Records}
	if pc := rn.parcels[key]; pc != nil && pc.edition == wanted && rn.receives(p, r) {
		return pc
	} else if pc != nil {
		pc.cancel()
		delete(rn.parcels, key)
	}
	if !rn.receives(p, r) {
		return nil
	}
	pc, receive := &parcel{edition: wanted}, rn.Receive
	ctx, pc.cancel = context.WithCancel(ctx)
	pc.users.Store(1)
	rn.parcels[key] = pc
	rn.group.Go(func() { // ended by pc.cancel
		defer pc.drop()
		for pause := (wait.Backoff{Min: receiveRetryMin, Max: receiveRetryMax}); ctx.Err() == nil; {
			maker, release, err := receive(ctx, p.Whole(), r)
			if err != nil && ctx.Err() != nil {
				return
			}
			if err == nil {
				release = sync.OnceFunc(release)
			}
			pc.got.Store(&received{maker, release, err})
			wait.Notify(rn.again)
			if r.Kind != topology.KindWhole {
				rn.tellFit(ctx, key, err == nil)
			}
			if err == nil {
				<-ctx.Done()
			}
			_ = wait.Sleep(ctx, pause.Next()) // the loop looks at ctx
		}
	})
	return pc
}

// tellFit brings to the log whether this node can start a role. It returns when the log agrees, or ctx is done.
func (c *common) tellFit(ctx context.Context, key Key, fit bool) {
	_ = c.Consensus.ProposeUntil(ctx, consensus.Unfit(key.Pipeline, key.Role, c.Self.ID, !fit), func(s *consensus.State) bool {
		p, there := s.Pipeline(key.Pipeline)
		return !there || slices.Contains(p.Unfit, topology.Unfit{Role: key.Role, Node: c.Self.ID}) != fit
	})
}

// superseded returns why a role that runs must start again for the parcel pc, which may be nil. Upstream roles then send again what it had
// not acked. It goes on while the new files are on their way, and mostly after that too: see roll. A whole role stays, since it has acked
// its input: it takes the newest program for each run by itself.
func (rn *Runner) superseded(rr *roleRun, pc *parcel, p consensus.Pipeline, r topology.Role) error {
	switch {
	case rr.parcel == pc, rr.cfg.Handler == nil, rn.leaving.Load():
		return nil
	case pc == nil && rn.configured(p, r) < 0:
		return fmt.Errorf("version %d of pipeline %s does not ship it to this node", p.Version, p.Name)
	case pc == nil, pc.got.Load() != nil && !rr.roll(pc, p, r):
		return errShipped
	}
	return nil
}

// roll gives the further records of a role to the handler of a parcel, and reports whether that was possible. It is not if the inlet
// would be another. Nor is a program that keeps ending left to finish its records, since the new one may be its mend.
func (rr *roleRun) roll(pc *parcel, p consensus.Pipeline, r topology.Role) bool {
	to, relays := rr.cfg.Handler.(*relay)
	if !relays || to.Waits() != "" {
		return false
	}
	cfg, err := pc.make(p.Whole(), r)
	if err != nil || !sameInlet(rr.cfg, cfg) || rr.remember(rr.key, cfg) != nil {
		return false
	}
	rr.hold(pc, to.pass(cfg.Handler))
	rr.costly = costly{version: cfg.Version}
	rr.watchCalls()
	rr.Log.Info("role goes on with the new program", "pipeline", p.Name, "role", r.Name)
	return true
}

// sameInlet reports whether two roles with handlers take their records in the same way.
func sameInlet(a, b Role) bool {
	return b.Handler != nil && a.Capacity == b.Capacity && a.HandlerLoops == b.HandlerLoops && a.Procs == b.Procs &&
		a.Attempts == b.Attempts && a.Backoff == b.Backoff && a.Deadline == b.Deadline && a.Rate == b.Rate && a.Sharing == b.Sharing &&
		blockMax(a.Handler) == blockMax(b.Handler) && reflect.DeepEqual(a.Gather, b.Gather)
}

// hold keeps the files of a parcel until the role ends, or replaced is closed.
func (rr *roleRun) hold(pc *parcel, replaced <-chan struct{}) {
	rr.parcel = pc
	pc.users.Add(1)
	rr.group.Go(func() { // ended with the role
		defer pc.drop()
		select {
		case <-replaced:
		case <-rr.ended:
		}
	})
}

// cancelParcels gives up the parcels of roles that are gone, or whose pipelines have failed.
func (rn *Runner) cancelParcels(s *consensus.State) {
	maps.DeleteFunc(rn.parcels, func(key Key, pc *parcel) bool {
		p, _ := s.Pipeline(key.Pipeline)
		_, has := p.Whole().Role(key.Role)
		if !has || p.Failed != nil {
			pc.cancel()
		}
		return !has || p.Failed != nil
	})
}

// Digests returns the Digests of the roles that this node has for a pipeline from its own file, by role. Any goroutine may call it.
func (rn *Runner) Digests(pipeline string) map[string]map[string]string {
	all := make(map[string]map[string]string)
	for _, r := range rn.Roles {
		if role := strings.TrimPrefix(r.Name, pipeline+"/"); r.Digests != nil && !strings.Contains(role, "/") {
			all[role] = r.Digests()
		}
	}
	return all
}
