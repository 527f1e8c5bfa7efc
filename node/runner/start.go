package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"weir/consensus"
	"weir/topology"
)

// This file starts roles. It gathers the facts for the decisions in decidestart.go, and acts on these. Only Runner.Run calls it.

// start runs a role if this node serves it. If the role runs already, start applies the new version of its pipeline.
func (rn *Runner) start(ctx context.Context, s *consensus.State, p consensus.Pipeline, r topology.Role) {
	key := Key{p.Name, r.Name}
	before, pc := rn.get(key), rn.order(ctx, p, r)
	if before != nil && before.ctx.Err() == nil {
		next, why := decideFate(rn.examine(before, pc, s, p, r))
		if next == restarts {
			rn.Log.Warn("role starts again, as after a death", "pipeline", p.Name, "role", r.Name, "why", why)
		}
		if next == continues {
			return
		}
		before.cancel(why)
		if next == yields {
			return
		}
	}
	maker := rn.maker(p, r)
	if maker == nil || ctx.Err() != nil || rn.awaitsRun(s, p, r) {
		rn.mu.Lock()
		defer rn.mu.Unlock()
		delete(rn.idle, key)
		return
	}
	refused := cmp.Or(p.MayServe(r, rn.Self.ID), yieldsState(s, p, r, rn.Self))
	cfg, err := rn.prepare(maker, s, p, r, refused)
	if err != nil {
		harmless := errors.Is(err, refused) || errors.Is(err, errArriving) || errors.Is(err, errUnplaced)
		rn.unable[key] = !harmless && pc == nil // A parcel tells the log itself.
		rn.noteIdle(ctx, key, err, harmless)
		return
	}
	rn.launch(ctx, cfg, pc, s, p, r)
}

// examine applies a State to a role that runs, as far as that is possible, and returns what stands in the way. pc may be nil.
func (rn *Runner) examine(rr *roleRun, pc *parcel, s *consensus.State, p consensus.Pipeline, r topology.Role) standing {
	st := standing{moved: rr.moved(p), nextRun: rr.round != p.Round(), refused: p.MayServe(r, rn.Self.ID)}
	if st.moved || st.nextRun {
		return st
	}
	st.stranded = !rr.revise(s, p, r)
	if st.stranded || st.refused != nil {
		return st
	}
	st.superseded = rn.superseded(rr, pc, p, r)
	st.outdated = st.superseded == nil && !rn.leaving.Load() && (pc == nil && rn.outdated(rr, p, r) || rn.overtaken(rr, p, r))
	return st
}

// prepare makes a role, or returns why it cannot run now. refused is why the log does not let this node serve it. The node may still
// have to offer itself for the role's shards, and so must make it first. The standby of an order makes the role too, once for each version:
// a rollout must learn that it cannot take over before the keeper is stopped.
func (rn *Runner) prepare(maker Maker, s *consensus.State, p consensus.Pipeline, r topology.Role, refused error) (Role, error) {
	key := Key{p.Name, r.Name}
	if err := rn.resting(rn.get(key)); err != nil {
		return Role{}, err
	}
	untried := r.Gather == topology.GatherOrder && rn.tried[key] != p.Version
	if refused != nil && !untried && !rn.owesOffer(p, r.Name) {
		return Role{}, refused
	}
	cfg, err := rn.makeRole(maker, p, r)
	if err == nil {
		err = cmp.Or(rn.fits(key, r, cfg), cfg.cutAs(r))
	}
	if err == nil {
		rn.tried[key] = p.Version
		err = cmp.Or(rn.chooseStorage(s, p, r, &cfg), refused)
	}
	return cfg, err
}

// launch runs a role in the place of its earlier start, if there was one. pc may be nil.
func (rn *Runner) launch(ctx context.Context, cfg Role, pc *parcel, s *consensus.State, p consensus.Pipeline, r topology.Role) {
	key := Key{p.Name, r.Name}
	rn.endLinks(key) // those of an earlier run have ended with it, though the layout may still have them
	cfg, replaced := pc.relayed(rn.withJobs(p, cfg))
	rr, all := newRoleRun(ctx, rn.common, s, p, r, cfg), rn.all()
	rr.keepParts(p)
	if cfg.Premises != nil {
		rr.premises = premises{cfg.Premises(p.Whole()), p.Version, p.Basis, p.Ends()}
	}
	rr.takeTurn(rn.get(key))
	if pc != nil && (cfg.Handler != nil || p.Owner != "") { // a whole role of a pipeline that stays takes its files for each run
		rr.hold(pc, replaced)
	}
	rn.mu.Lock()
	delete(rn.idle, key)
	delete(rn.adopted, key)
	rn.roles[key] = rr
	if pc == nil && rn.adopter(p, r) != nil {
		rn.adopted[key] = adoption{r, r}
	}
	close(rn.changed)
	rn.changed = make(chan struct{})
	rn.mu.Unlock()
	if rn.leaving.Load() && !rr.movable() { // StopReading did not see this role. Drain stops one whose state can move.
		rr.stopReading()
	}
	rn.group.Go(func() { // ended by ctx, a failure of the pipeline, or a version without the role
		for _, other := range all {
			if other.key == key || cfg.Handler == nil && other.cfg.Name == cfg.Name {
				<-other.ended // it uses the same tap or sink
			}
		}
		rr.run()
	})
	rn.Log.Info("role runs", "pipeline", p.Name, "role", r.Name)
}

// noteIdle notes why a role does not run, and logs it once. harmless says that nobody need act.
func (rn *Runner) noteIdle(ctx context.Context, key Key, why error, harmless bool) {
	rn.mu.Lock()
	logged := rn.idle[key]
	rn.idle[key] = why.Error()
	rn.mu.Unlock()
	level := slog.LevelError
	if harmless {
		level = slog.LevelInfo
	}
	if logged != why.Error() {
		rn.Log.Log(ctx, level, "role does not run", "pipeline", key.Pipeline, "role", key.Role, "err", why)
	}
}

// maker returns what makes a role of this node; nil: the node does not serve it.
func (rn *Runner) maker(p consensus.Pipeline, r topology.Role) func(topology.Pipeline, topology.Role) (Role, error) {
	i := rn.configured(p, r)
	switch {
	case p.Home == rn.Self.ID:
		return rn.Process
	case p.Home != "":
		return nil
	case rn.receives(p, r):
		return rn.parcels[Key{p.Name, r.Name}].make
	case p.Owner != "" && p.Owner != rn.Self.ID && r.Sh == "": // its own role has only the name in common
		return nil
	case i >= 0 && rn.Roles[i].Adopt != nil:
		return rn.Roles[i].Adopt
	case i >= 0:
		return func(topology.Pipeline, topology.Role) (Role, error) { return rn.Roles[i], nil }
	case r.Sh != "":
		return rn.Exec
	}
	return nil
}

// configured returns the place of a role in Roles, or -1.
func (rn *Runner) configured(p consensus.Pipeline, r topology.Role) int {
	full := topology.FirstPass(p.Name) + "/" + r.Name
	return slices.IndexFunc(rn.Roles, func(c Role) bool { return c.Name == r.Name || c.Name == full })
}

// fits returns an error if this node cannot run a role. It has another kind of role of that name, lacks a tag, or uses the same tap or
// sink for another pipeline.
func (rn *Runner) fits(key Key, r topology.Role, cfg Role) error {
	if r.Kind.Reads() != (cfg.Tap != nil || cfg.Shard != nil) || r.Kind.Ends() != (cfg.Sink != nil || cfg.Shard != nil) {
		return fmt.Errorf("this node has another kind of role than the cluster's %s", r.Kind)
	}
	if (r.Gather != "") != (cfg.Gather != nil) {
		return errors.New("the cluster's role merges or keeps an order, and this node's does not, or the reverse: start the node with the same file")
	}
	if tag := r.Lacks(rn.Self); tag != "" {
		return fmt.Errorf("it needs %s, which this node has not: start it with --tag %s", tag, tag)
	}
	for _, other := range rn.all() {
		if cfg.Handler == nil && other.cfg.Name == cfg.Name && other.key != key && other.ctx.Err() == nil {
			return fmt.Errorf("it is at work for pipeline %s", other.key.Pipeline)
		}
	}
	return nil
}
