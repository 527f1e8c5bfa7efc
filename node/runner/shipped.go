package runner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/internal/wait"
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
	users  atomic.Int32 // the runner, and each run of the role; the last one releases the files
}

// received is what Config.Receive has returned.
type received struct {
	maker   Maker
	release func()
	err     error
}

// drop gives up one use. The parcel may be nil.
func (pc *parcel) drop() {
	if pc != nil && pc.users.Add(-1) == 0 && pc.got.Load() != nil && pc.got.Load().err == nil {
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
			wait.Raise(rn.arrived)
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

// superseded returns why a role that runs must give way to the parcel pc, which may be nil. Upstream roles then send again what it had
// not acked. It goes on while the new files are on their way. A whole role stays, since it has acked its input: it takes the newest program
// for each run by itself.
func (rn *Runner) superseded(rr *roleRun, pc *parcel, p consensus.Pipeline, r topology.Role) error {
	switch {
	case rr.parcel == pc, rr.cfg.Handler == nil, rn.leaving.Load():
		return nil
	case pc == nil && rn.configured(p, r) < 0:
		return fmt.Errorf("version %d of pipeline %s does not ship it to this node", p.Version, p.Name)
	case pc == nil, pc.got.Load() != nil:
		return errShipped
	}
	return nil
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
