package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"weir/consensus/state"
	"weir/internal/connector"
	"weir/internal/roleconfig"
	"weir/node/internal/links"
	"weir/topology"
)

// This file starts and restarts roles. It collects the facts for the pure decisions in role_decide.go, and carries them
// out. Only the goroutine of Runner.Run calls its functions.
//
// A topology.Role, r, is a role's definition in the Raft log. A Role is what this node builds from it: the actual tap,
// sink or handler. A Maker is a function that does the building. A shipment, sh, is one version of a shipped role,
// whose files this node is fetching or has fetched. sh is nil for a role that is not shipped.

// reconcileRole makes one role match the cluster state s. If the role is running, it applies the new version of its
// pipeline, and restarts or stops the role if needed. Otherwise it starts the role if this node serves it.
func (rn *Runner) reconcileRole(ctx context.Context, s *state.State, p state.Pipeline, r topology.Role) {
	key := roleconfig.Key{Pipeline: p.Name, Role: r.Name}
	running, sh := rn.findRole(key), rn.ensureShipment(ctx, p, r)
	if running != nil && running.ctx.Err() == nil {
		if running.halt.hasFailed.Load() { // The role wakes Runner.Run when it has finished its calls.
			return
		}
		action, cause := decideRoleAction(rn.updateRunningRole(running, sh, s, p, r))
		switch action {
		case keepRunning:
			return
		case restartAfterDrain:
			if wasRestarting := running.halt.isRestarting.Swap(true); !wasRestarting {
				rn.group.Go(func() { rn.drainAndRestart(running, cause) })
			}
			return
		case restartWithWarning:
			rn.Log.Warn("restarting the role, as after a crash", "pipeline", p.Name, "role", r.Name, "why", cause)
		}
		running.cancel(cause)
		if action == stopRole {
			return
		}
	}
	build := rn.makerFor(p, r)
	// If the pipeline runs on a schedule, as with cron, the role may have to wait until the next run begins.
	if build == nil || ctx.Err() != nil || rn.mustWaitForRun(s, p, r) {
		rn.mu.Lock()
		defer rn.mu.Unlock()
		delete(rn.idleReasons, key)
		return
	}
	// rejection is why this node should not run the role, or nil. The role may be limited to some number of nodes and have
	// them all already. Or this node is ephemeral, and leaves a role with state to nodes that will keep their disks.
	rejection := p.MayServe(r, rn.Self.ID)
	if rejection == nil {
		rejection = checkEphemeralMayClaim(s, p, r, rn.Self)
	}
	built, err := rn.prepareRole(build, s, p, r, rejection)
	if err != nil {
		harmless := errors.Is(err, rejection) || isStillPreparing(err) || errors.Is(err, errShardsUnplaced)
		// The failure of a shipped role is not noted here, because the goroutine that fetches it records that in the Raft log.
		rn.startFailed[key] = !harmless && sh == nil
		rn.setIdleReason(ctx, key, err, harmless)
		return
	}
	rn.launchRole(ctx, built, sh, s, p, r)
}

// updateRunningRole applies s to a running role as far as that is possible without a restart, and returns the changes
// that remain. sh is nil unless the role is shipped.
func (rn *Runner) updateRunningRole(rr *roleRunner, sh *shipment, s *state.State, p state.Pipeline, r topology.Role) roleChanges {
	// p.Round changes with each run of a pipeline that has a schedule.
	c := roleChanges{shardsMoved: rr.shardsChanged(p), nextRunStarted: rr.scheduledRunID != p.Round(), rejection: p.MayServe(r, rn.Self.ID)}
	if c.shardsMoved || c.nextRunStarted {
		return c
	}
	// undeliverable means that the role holds records that the new version of the pipeline cannot deliver.
	c.undeliverable = !rr.applyPipeline(s, p, r)
	if c.undeliverable || c.rejection != nil {
		return c
	}
	c.programSwitchErr = rn.switchProgram(rr, sh, p, r)
	c.settingsChanged = c.programSwitchErr == nil && !rn.draining.Load() && (sh == nil && rn.needsNewSettings(rr, p, r) || rn.startupDepsChanged(rr, p, r))
	if c.programSwitchErr != nil || c.settingsChanged {
		c.hasSideEffects = rr.cfg.NonIdempotent || reachesNonIdempotentRole(p.WithDraining(), r.Name)
	}
	return c
}

// prepareRole builds and validates a role, or returns why it cannot run at present.
//
// If rejection is not nil, it says why this node should not run the role. In two cases the role is built anyway, once
// for each version of the pipeline, to find out whether this node could run it:
//
//   - The role has shards. A node offers to host them only if it can build the role, and needsOfferCheck reports that
//     it has yet to try.
//   - The role is an ordered role, which runs on one node, and this node is a standby for it. If the standby could not
//     take over, a rolling upgrade must learn that before it stops the active node.
func (rn *Runner) prepareRole(build Maker, s *state.State, p state.Pipeline, r topology.Role, rejection error) (roleconfig.Role, error) {
	key := roleconfig.Key{Pipeline: p.Name, Role: r.Name}
	if err := rn.enforceWithdrawalBackoff(rn.findRole(key)); err != nil {
		return roleconfig.Role{}, err
	}
	needsStandbyCheck := r.Assembly == topology.AssemblyOrder && rn.checkedVersions[key] != p.Version
	if rejection != nil && !needsStandbyCheck && !rn.needsOfferCheck(p, r.Name) {
		return roleconfig.Role{}, rejection
	}
	built, err := rn.buildRole(build, p, r)
	if err == nil {
		err = rn.checkCompatible(key, r, built)
	}
	if err == nil {
		err = applyFraming(&built, r)
	}
	if err == nil {
		rn.checkedVersions[key] = p.Version
		err = cmp.Or(rn.chooseStorage(p, r, &built), rejection)
	}
	return built, err
}

// launchRole starts a role, replacing its previous incarnation if there was one. sh is nil unless the role is shipped.
func (rn *Runner) launchRole(ctx context.Context, built roleconfig.Role, sh *shipment, s *state.State, p state.Pipeline, r topology.Role) {
	key := roleconfig.Key{Pipeline: p.Name, Role: r.Name}
	// The previous incarnation's links have closed, but the layout may still list them. Remove them, so that they are
	// opened again.
	rn.drainRoleLinks(key)
	// If the role reads jobs or stores their results, bindJobs connects it to the Raft log. makeSwappable wraps a shipped
	// handler so that a new version can replace it without a restart. replaced is closed when that happens.
	built, replaced := sh.makeSwappable(rn.bindJobs(p, built))
	rr, otherRoles := newRoleRunner(ctx, rn.nodeEnv, s, p, r, built), rn.allRoles()
	// If one branch of a fork turns a record into a dead letter, let the merge store what the other branches delivered, so
	// that a replay can complete the record.
	rr.enablePartStorage(p)
	// Record what the role has derived from the pipeline, so that it can be restarted if that changes. The role's function
	// StartupSettings returns a summary of those values.
	if built.StartupSettings != nil {
		rr.deps = startupDeps{built.StartupSettings(p.WithDraining()), p.Version, p.PlanFingerprint, p.IsEnding()}
	}
	// The new incarnation must not accept links until all those of the previous one have closed.
	var previousBarrier *links.Barrier
	if previous := rn.findRole(key); previous != nil {
		previousBarrier = previous.barrier
	}
	rr.barrier = links.NewBarrier(previousBarrier)
	rn.group.Go(func() { rr.barrier.CloseWhenDone(rr.ctx) })
	// Keep the shipped files for as long as the role runs. The exception is a whole-input role (it has no Handler) in a
	// long-running pipeline (no command's node is its Owner). Such a role acquires its files each time its program runs.
	if sh != nil && (built.Handler != nil || p.Owner != "") {
		rr.retainShipment(sh, replaced)
	}
	rn.mu.Lock()
	delete(rn.idleReasons, key)
	delete(rn.settings, key)
	rn.roles[key] = rr
	// A local role with an Adopt function takes its settings from the pipeline in the Raft log. Remember them, in order to
	// detect changes.
	if sh == nil && rn.adoptFunc(p, r) != nil {
		rn.settings[key] = settingsSnapshots{r, r}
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
		// Wait for the previous incarnation to exit. A role without a Handler is a tap or a sink, which only one role can use
		// at a time, so also wait for any role that has used it in another pipeline.
		for _, other := range otherRoles {
			if other.key == key || built.Handler == nil && other.cfg.Name == built.Name {
				<-other.exited
			}
		}
		rr.run()
	})
	rn.Log.Info("role runs", "pipeline", p.Name, "role", r.Name)
}

// setIdleReason records why a role is not running, and logs the reason when it changes. harmless means that the user
// does not need to act.
func (rn *Runner) setIdleReason(ctx context.Context, key roleconfig.Key, reason error, harmless bool) {
	rn.mu.Lock()
	logged := rn.idleReasons[key]
	rn.idleReasons[key] = reason
	rn.mu.Unlock()
	level := slog.LevelError
	if harmless {
		level = slog.LevelInfo
	}
	if logged == nil || logged.Error() != reason.Error() {
		rn.Log.Log(ctx, level, "role does not run", "pipeline", key.Pipeline, "role", key.Role, "err", reason)
	}
}

// makerFor returns the Maker that builds a role on this node, or nil if the node does not serve the role.
func (rn *Runner) makerFor(p state.Pipeline, r topology.Role) func(topology.Pipeline, topology.Role) (roleconfig.Role, error) {
	i := rn.configuredIndex(p, r)
	switch {
	// A pipeline of HTTP workers that register themselves runs entirely on one node, its PinnedNode. rn.Process builds the
	// roles that call those workers.
	case p.PinnedNode == rn.Self.ID:
		return rn.Process
	case p.PinnedNode != "":
		return nil
	case rn.usesShippedRole(p, r):
		return rn.shipments[roleconfig.Key{Pipeline: p.Name, Role: r.Name}].inUse.build
	// The pipeline belongs to a command such as `weir run` on another node, its Owner. A local role with the same name is
	// unrelated, so this node takes part only if the log holds the role's shell command (r.Sh).
	case p.Owner != "" && p.Owner != rn.Self.ID && r.Sh == "":
		return nil
	case i >= 0 && rn.Roles[i].Adopt != nil: // Adopt returns the local role with the settings that it has in the log.
		return rn.Roles[i].Adopt
	case i >= 0:
		return func(topology.Pipeline, topology.Role) (roleconfig.Role, error) { return rn.Roles[i], nil }
	case r.Sh != "": // The role is a shell command from the log.
		return rn.Exec
	}
	return nil
}

// configuredIndex returns the index of a role in Config.Roles, or -1.
func (rn *Runner) configuredIndex(p state.Pipeline, r topology.Role) int {
	// A command that runs its pipeline several times adds a suffix to the pipeline's name after the first time. FirstPass
	// returns the name without that suffix.
	qualified := topology.FirstPass(p.Name) + "/" + r.Name
	return slices.IndexFunc(rn.Roles, func(c roleconfig.Role) bool { return c.Name == r.Name || c.Name == qualified })
}

// checkCompatible returns an error if this node cannot run a role. The role that it has built may be of another kind
// than r, the node may lack a required tag, or the same tap or sink may be in use for another pipeline.
func (rn *Runner) checkCompatible(key roleconfig.Key, r topology.Role, built roleconfig.Role) error {
	// r and built must agree on whether the role is a source of records, and whether records terminate at it. A role with
	// shards is both, because it stores its input and reads its output back.
	if r.Kind.IsSource() != (built.Tap != nil || built.Shard != nil) || r.Kind.IsDestination() != (built.Sink != nil || built.Shard != nil) {
		return fmt.Errorf("this node has a different kind of role from the cluster's %s", r.Kind)
	}
	if (r.Assembly != "") != (built.Assembly != nil) {
		return errors.New("the cluster's role merges or keeps an order, and this node's does not, or the reverse: start the node with the same file")
	}
	if tag := r.MissingTag(rn.Self); tag != "" {
		return fmt.Errorf("it needs %s, which this node does not have: start it with --tag %s", tag, tag)
	}
	for _, other := range rn.allRoles() {
		if built.Handler == nil && other.cfg.Name == built.Name && other.key != key && other.ctx.Err() == nil {
			return fmt.Errorf("it is in use by pipeline %s", other.key.Pipeline)
		}
	}
	return nil
}

// applyFraming makes a tap split its input into lines or blocks as the Raft log says, regardless of this node's
// pipeline file. If the log says lines, a merge downstream may depend on getting one line per record. Also, the stored
// positions are valid only for the framing with which they were made.
func applyFraming(cfg *roleconfig.Role, r topology.Role) (err error) {
	// r.Records is the framing in the log. A tap that cannot reread its input is never switched to blocks.
	if cfg.BuildForFraming != nil && (r.Records == "line" || r.Records == "block" && !connector.TapCapabilitiesOf(cfg.Tap).ReadsOnce) {
		cfg.Tap, cfg.Sink, err = cfg.BuildForFraming(r.Records)
	}
	return err
}
