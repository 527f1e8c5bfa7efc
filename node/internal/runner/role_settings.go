package runner

import (
	"errors"

	"weir/consensus/state"
	"weir/internal/roleconfig"
	"weir/topology"
)

// A role can take its settings from the pipeline in the cluster state instead of from this node's own file. It is then
// said to adopt them. This file decides when a role must restart because weir apply has changed either those settings,
// or something else that the role derived from the pipeline when it started: its startup dependencies.

// ProgramBehind marks an outdated role in a node's status report. For each role, the report normally has a "program
// hash", a hash of what the role runs. It has this value instead if the role still runs with the settings of an earlier
// pipeline version.
const ProgramBehind = "behind"

// errSettingsChanged is the cancellation cause of a role that restarts to pick up new settings.
var errSettingsChanged = errors.New("the pipeline has different settings for it")

// settingsSnapshots lets the runner detect that the settings of a running role have changed.
type settingsSnapshots struct {
	atStart, latest topology.Role // the role's definition when it started, and in the last state that was checked
}

// adoptFunc returns the function that rebuilds a role with the pipeline's settings (Role.Adopt). It returns nil if the
// role has no such function or is not configured on this node. It also returns nil for a pipeline with a PinnedNode,
// which is a single node that runs all its roles.
func (rn *Runner) adoptFunc(p state.Pipeline, r topology.Role) func(topology.Pipeline, topology.Role) (roleconfig.Role, error) {
	if i := rn.configuredIndex(p, r); i >= 0 && p.PinnedNode == "" {
		return rn.Roles[i].Adopt
	}
	return nil
}

// needsNewSettings reports whether a running role must restart to pick up new settings, and remembers r so that each
// change is checked only once. After a restart, upstream roles resend what the role had not acked.
//
// Only a role with a Handler restarts for this reason. Taps, sinks and whole-input roles keep their settings until
// their node restarts, unless startupDepsChanged applies. If the new settings are incompatible with the program that
// the role has on this node, the role keeps running with the old ones, so that its nodes can be replaced one at a time.
func (rn *Runner) needsNewSettings(rr *roleRunner, p state.Pipeline, r topology.Role) bool {
	rn.mu.Lock()
	snapshots, tracked := rn.settings[rr.key]
	if tracked {
		rn.settings[rr.key] = settingsSnapshots{snapshots.atStart, r}
	}
	rn.mu.Unlock()
	if !tracked || rr.cfg.Handler == nil || r.Settings == nil || r.SameSettings(snapshots.latest) || r.SameSettings(snapshots.atStart) {
		return false
	}
	// Rebuild the role only to find out whether that works.
	cfg, err := rn.adoptFunc(p, r)(p.WithDraining(), r)
	if err == nil {
		err = rn.checkCompatible(rr.key, r, cfg)
	}
	if err != nil {
		rn.Log.Warn("role keeps its earlier settings until its node starts again", "pipeline", p.Name, "role", r.Name, "why", err)
	}
	return err == nil
}

// startupDeps records what a role derived from its pipeline when it started, and the pipeline version against which
// that was last checked.
type startupDeps struct {
	summary     string // the derived values as a string, which the role's function StartupSettings computes
	version     uint64
	storedPlan  string // Pipeline.PlanFingerprint, a description of the settings that the positions, state and output depend on
	wasDraining bool   // parts of earlier pipeline versions were still draining
}

// startupDepsChanged reports whether a role must restart because what it derives from the pipeline differs from what it
// derived at its start. It notes in rr.deps which version it has checked.
//
// The result is false until the edges of earlier versions have drained. A restart causes unacked records to be sent
// again, and a record that is still on an old edge would then travel along the new edges as well.
func (rn *Runner) startupDepsChanged(rr *roleRunner, p state.Pipeline, r topology.Role) bool {
	prev := rr.deps
	if rr.cfg.StartupSettings == nil || p.IsEnding() || prev.version == p.Version && prev.storedPlan == p.PlanFingerprint && !prev.wasDraining {
		return false
	}
	rr.deps = startupDeps{summary: prev.summary, version: p.Version, storedPlan: p.PlanFingerprint}
	if rr.cfg.StartupSettings(p.WithDraining()) == prev.summary {
		return false
	}
	// Do not restart a role that could not adopt the new settings. That cannot happen to a shipped role, because the node
	// builds such a role from its definition in the Raft log, and does not adopt anything.
	if adopt := rn.adoptFunc(p, r); adopt != nil && !rn.usesShippedRole(p, r) {
		if _, err := adopt(p.WithDraining(), r); err != nil {
			rn.Log.Warn("role keeps its earlier settings until its node starts again", "pipeline", p.Name, "role", r.Name, "why", err)
			return false
		}
	}
	return true
}

// addAdoptedPrograms adds the program hashes of the roles that run with a pipeline's settings, keyed by
// "pipeline/role".
func (rn *Runner) addAdoptedPrograms(programs map[string]string) {
	rn.mu.Lock()
	defer rn.mu.Unlock()
	for key, snapshots := range rn.settings {
		rr := rn.roles[key]
		switch name := key.Pipeline + "/" + key.Role; {
		case rr.ctx.Err() != nil, rr.halt.isRestarting.Load():
		case snapshots.atStart.Settings != nil && snapshots.latest.Settings != nil && !snapshots.atStart.SameSettings(snapshots.latest):
			programs[name] = ProgramBehind
		default:
			programs[name] = rr.cfg.Program // the role's program hash
		}
	}
}
