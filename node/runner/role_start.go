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

// This file starts and restarts roles. It collects the facts for the pure decisions in role_decide.go, and carries them
// out. Only the goroutine of Runner.Run calls its functions.

// reconcileRole makes one role match the cluster state s. If the role is running, it applies the new version of its
// pipeline, and restarts or stops the role if needed. Otherwise it starts the role if this node serves it.
//
// A shipment (sh) is the version of a shipped role whose files this node is fetching or has fetched. A maker is a
// function that builds a role.
func (rn *Runner) reconcileRole(ctx context.Context, s *consensus.State, p consensus.Pipeline, r topology.Role) {
	key := Key{p.Name, r.Name}
	running, sh := rn.findRole(key), rn.ensureShipment(ctx, p, r)
	if running != nil && running.ctx.Err() == nil {
		action, cause := decideRoleAction(rn.updateRunningRole(running, sh, s, p, r))
		if action == restartWithWarning {
			rn.Log.Warn("role starts again, as after a death", "pipeline", p.Name, "role", r.Name, "why", cause)
		}
		if action == keepRunning {
			return
		}
		running.cancel(cause)
		if action == stopRole {
			return
		}
	}
	maker := rn.makerFor(p, r)
	// A role of a scheduled pipeline may have to wait until the next scheduled run begins.
	if maker == nil || ctx.Err() != nil || rn.mustWaitForRun(s, p, r) {
		rn.mu.Lock()
		defer rn.mu.Unlock()
		delete(rn.idleReasons, key)
		return
	}
	// rejection is why this node should not run the role: other nodes have claimed it first, or it is left to nodes that
	// are not ephemeral.
	rejection := cmp.Or(p.MayServe(r, rn.Self.ID), deferToPersistentNodes(s, p, r, rn.Self))
	cfg, err := rn.prepareRole(maker, s, p, r, rejection)
	if err != nil {
		harmless := errors.Is(err, rejection) || errors.Is(err, errStillFetching) || errors.Is(err, errShardsUnplaced)
		rn.startFailed[key] = !harmless && sh == nil // For a shipped role, the goroutine that fetches it reports failures to the log.
		rn.setIdleReason(ctx, key, err, harmless)
		return
	}
	rn.launchRole(ctx, cfg, sh, s, p, r)
}

// updateRunningRole applies s to a running role as far as that is possible without a restart, and returns the changes
// that remain. sh is nil unless the role is shipped.
func (rn *Runner) updateRunningRole(rr *roleRunner, sh *shipment, s *consensus.State, p consensus.Pipeline, r topology.Role) roleChanges {
	// Round is a counter that changes with each scheduled run.
	c := roleChanges{shardsMoved: rr.shardsChanged(p), nextRunStarted: rr.scheduledRunID != p.Round(), rejection: p.MayServe(r, rn.Self.ID)}
	if c.shardsMoved || c.nextRunStarted {
		return c
	}
	// undeliverable means that the role holds records that the new version of the pipeline cannot deliver.
	c.undeliverable = !rr.applyPipeline(s, p, r)
	if c.undeliverable || c.rejection != nil {
		return c
	}
	c.programErr = rn.switchProgram(rr, sh, p, r)
	c.settingsChanged = c.programErr == nil && !rn.draining.Load() && (sh == nil && rn.needsNewSettings(rr, p, r) || rn.startupDepsChanged(rr, p, r))
	return c
}

// prepareRole builds and validates a role, or returns why it cannot run at present.
//
// rejection is why the Raft log does not let this node serve the role, if it does not. In two cases the role is built
// anyway, to find out whether this node could run it:
//
//   - The role has shards, and the node must know this before it volunteers to host them (needsOfferCheck).
//   - The node is the standby of an ordered role. It builds each version once, so that a rolling upgrade learns that the
//     standby cannot take over before the active node is stopped.
func (rn *Runner) prepareRole(maker Maker, s *consensus.State, p consensus.Pipeline, r topology.Role, rejection error) (Role, error) {
	key := Key{p.Name, r.Name}
	if err := rn.checkWithdrawal(rn.findRole(key)); err != nil {
		return Role{}, err
	}
	unchecked := r.Gather == topology.GatherOrder && rn.checkedVersions[key] != p.Version
	if rejection != nil && !unchecked && !rn.needsOfferCheck(p, r.Name) {
		return Role{}, rejection
	}
	cfg, err := rn.buildRole(maker, p, r)
	if err == nil {
		err = cmp.Or(rn.checkCompatible(key, r, cfg), cfg.applyFraming(r))
	}
	if err == nil {
		rn.checkedVersions[key] = p.Version
		err = cmp.Or(rn.chooseStorage(s, p, r, &cfg), rejection)
	}
	return cfg, err
}

// launchRole starts a role, replacing its previous incarnation if there was one. sh is nil unless the role is shipped.
func (rn *Runner) launchRole(ctx context.Context, cfg Role, sh *shipment, s *consensus.State, p consensus.Pipeline, r topology.Role) {
	key := Key{p.Name, r.Name}
	rn.drainRoleLinks(key) // The previous incarnation's links have closed, but the layout may still list them.
	// Connect a tap or sink of jobs to the Raft log, and wrap a shipped handler so that a new version can replace it without
	// a restart. replaced is closed when that happens.
	cfg, replaced := sh.makeSwappable(rn.bindJobs(p, cfg))
	rr, all := newRoleRunner(ctx, rn.nodeEnv, s, p, r, cfg), rn.allRoles()
	rr.enablePartStorage(p) // lets a merge store the parts of a record whose other branch has produced a dead letter
	// Record what the role depends on at its start, so that it can be restarted if that changes. Premises summarizes what
	// the role derives from the pipeline, including its draining roles and edges (Whole). Basis is the stored plan, and Ends
	// reports whether any part of the pipeline is draining.
	if cfg.Premises != nil {
		rr.deps = startupDeps{cfg.Premises(p.Whole()), p.Version, p.Basis, p.Ends()}
	}
	rr.initLinkBarrier(rn.findRole(key)) // orders the new links after those of the previous incarnation
	// Keep the shipped files for as long as the role runs. The exception is a whole-input role, which has no Handler, in a
	// long-running pipeline, which has no Owner. Such a role acquires its files for each run instead.
	if sh != nil && (cfg.Handler != nil || p.Owner != "") {
		rr.retainShipment(sh, replaced)
	}
	rn.mu.Lock()
	delete(rn.idleReasons, key)
	delete(rn.settings, key)
	rn.roles[key] = rr
	// If the role takes its settings from the pipeline, remember them in order to detect changes.
	if sh == nil && rn.adoptFunc(p, r) != nil {
		rn.settings[key] = settingsHistory{r, r}
	}
	close(rn.rolesChanged)
	rn.rolesChanged = make(chan struct{})
	rn.mu.Unlock()
	// The node began to drain before this role existed, so stop its reading now. A role whose state can move to another
	// node is stopped later, by Runner.Drain.
	if rn.draining.Load() && !rr.hasMovableState() {
		rr.stopReading()
	}
	rn.group.Go(func() { // runs until ctx is done, the pipeline fails, or a new version removes the role
		for _, other := range all {
			if other.key == key || cfg.Handler == nil && other.cfg.Name == cfg.Name {
				<-other.exited // The other role uses the same tap or sink.
			}
		}
		rr.run()
	})
	rn.Log.Info("role runs", "pipeline", p.Name, "role", r.Name)
}

// setIdleReason records why a role is not running, and logs the reason when it changes. harmless means that the user
// does not need to act.
func (rn *Runner) setIdleReason(ctx context.Context, key Key, reason error, harmless bool) {
	rn.mu.Lock()
	logged := rn.idleReasons[key]
	rn.idleReasons[key] = reason.Error()
	rn.mu.Unlock()
	level := slog.LevelError
	if harmless {
		level = slog.LevelInfo
	}
	if logged != reason.Error() {
		rn.Log.Log(ctx, level, "role does not run", "pipeline", key.Pipeline, "role", key.Role, "err", reason)
	}
}

// makerFor returns the factory for a role on this node, or nil if the node does not serve the role.
func (rn *Runner) makerFor(p consensus.Pipeline, r topology.Role) func(topology.Pipeline, topology.Role) (Role, error) {
	i := rn.configuredIndex(p, r)
	switch {
	// Home is set if the pipeline uses HTTP workers that register themselves. That one node then runs all its roles.
	case p.Home == rn.Self.ID:
		return rn.Process
	case p.Home != "":
		return nil
	case rn.usesShippedRole(p, r):
		return rn.shipments[Key{p.Name, r.Name}].build
	// The pipeline is a one-off run that another node (Owner) has started. A local role could match it only by name.
	case p.Owner != "" && p.Owner != rn.Self.ID && r.Sh == "":
		return nil
	case i >= 0 && rn.Roles[i].Adopt != nil: // Adopt applies the pipeline's settings to the local role.
		return rn.Roles[i].Adopt
	case i >= 0:
		return func(topology.Pipeline, topology.Role) (Role, error) { return rn.Roles[i], nil }
	case r.Sh != "": // The role is a shell command from the log.
		return rn.Exec
	}
	return nil
}

// configuredIndex returns the index of a role in Config.Roles, or -1.
func (rn *Runner) configuredIndex(p consensus.Pipeline, r topology.Role) int {
	// A command may run its pipeline several times under suffixed names. FirstPass strips the suffix.
	full := topology.FirstPass(p.Name) + "/" + r.Name
	return slices.IndexFunc(rn.Roles, func(c Role) bool { return c.Name == r.Name || c.Name == full })
}

// checkCompatible returns an error if this node cannot run a role. Its role of that name may be of another kind, the
// node may lack a required tag, or the same tap or sink may be in use for another pipeline.
func (rn *Runner) checkCompatible(key Key, r topology.Role, cfg Role) error {
	// Both must agree on whether the role is a source of records (Reads), and whether records terminate at it (Ends).
	if r.Kind.Reads() != (cfg.Tap != nil || cfg.Shard != nil) || r.Kind.Ends() != (cfg.Sink != nil || cfg.Shard != nil) {
		return fmt.Errorf("this node has another kind of role than the cluster's %s", r.Kind)
	}
	if (r.Gather != "") != (cfg.Gather != nil) {
		return errors.New("the cluster's role merges or keeps an order, and this node's does not, or the reverse: start the node with the same file")
	}
	if tag := r.Lacks(rn.Self); tag != "" {
		return fmt.Errorf("it needs %s, which this node has not: start it with --tag %s", tag, tag)
	}
	for _, other := range rn.allRoles() {
		if cfg.Handler == nil && other.cfg.Name == cfg.Name && other.key != key && other.ctx.Err() == nil {
			return fmt.Errorf("it is at work for pipeline %s", other.key.Pipeline)
		}
	}
	return nil
}
