package runner

import (
	"errors"

	"weir/consensus"
	"weir/topology"
)

// A role can take its settings from the pipeline in the cluster state instead of from this node's own file. It is then
// said to adopt them. This file decides when a role must restart because weir apply has changed either those settings,
// or something else that the role derived from the pipeline when it started: its startup dependencies.

// ProgramBehind marks an outdated role in a node's report. The report normally has a hash of what each role runs, and has
// this value instead if the role still runs with the settings of an earlier pipeline version.
const ProgramBehind = "behind"

// errSettingsChanged is the cancellation cause of a role that restarts to pick up new settings.
var errSettingsChanged = errors.New("the pipeline has other settings for it")

// settingsHistory lets the runner detect that the settings of a running role have changed.
type settingsHistory struct {
	atStart, latest topology.Role // the role's definition when it started, and in the last state that was checked
}

// adoptFunc returns the function that rebuilds a role with the pipeline's settings (Role.Adopt). It returns nil if the
// role has none or is not configured on this node, or if one node (Pipeline.Home) runs the entire pipeline.
func (rn *Runner) adoptFunc(p consensus.Pipeline, r topology.Role) func(topology.Pipeline, topology.Role) (Role, error) {
	if i := rn.configuredIndex(p, r); i >= 0 && p.Home == "" {
		return rn.Roles[i].Adopt
	}
	return nil
}

// needsNewSettings reports whether a running role must restart to pick up new settings. After a restart, upstream roles
// resend what it had not acked.
//
// Only a role with a Handler restarts for this reason. Taps, sinks and whole-input roles keep their settings until
// their node restarts, unless startupDepsChanged applies. So does a role whose program is incompatible with the new
// settings, which allows its nodes to be replaced one at a time.
func (rn *Runner) needsNewSettings(rr *roleRunner, p consensus.Pipeline, r topology.Role) bool {
	rn.mu.Lock()
	history, tracked := rn.settings[rr.key]
	if tracked {
		rn.settings[rr.key] = settingsHistory{history.atStart, r}
	}
	rn.mu.Unlock()
	if !tracked || rr.cfg.Handler == nil || r.Settings == nil || r.SameSettings(history.latest) || r.SameSettings(history.atStart) {
		return false
	}
	cfg, err := rn.adoptFunc(p, r)(p.Whole(), r)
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
	summary     string // a summary of the derived values, as computed by the role's function Premises
	version     uint64
	storedPlan  string // Pipeline.Basis: what the pipeline's positions, state and output depend on
	wasDraining bool   // parts of earlier pipeline versions were still draining
}

// startupDepsChanged reports whether a role must restart because what it derives from the pipeline differs from what it
// derived at its start. It reports false until the edges of earlier versions have drained, because resent records would
// take the new edges as well.
func (rn *Runner) startupDepsChanged(rr *roleRunner, p consensus.Pipeline, r topology.Role) bool {
	prev := rr.deps
	// Ends reports that some part of the pipeline is draining.
	if rr.cfg.Premises == nil || p.Ends() || prev.version == p.Version && prev.storedPlan == p.Basis && !prev.wasDraining {
		return false
	}
	rr.deps = startupDeps{summary: prev.summary, version: p.Version, storedPlan: p.Basis}
	if rr.cfg.Premises(p.Whole()) == prev.summary { // Whole includes the parts of earlier versions that are still draining.
		return false
	}
	// Do not restart a role that could not adopt the new settings. A role that was shipped with the pipeline adopts none.
	if adopt := rn.adoptFunc(p, r); adopt != nil && !rn.usesShippedRole(p, r) {
		if _, err := adopt(p.Whole(), r); err != nil {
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
	for key, history := range rn.settings {
		rr := rn.roles[key]
		switch name := key.Pipeline + "/" + key.Role; {
		case rr.ctx.Err() != nil:
		case history.atStart.Settings != nil && history.latest.Settings != nil && !history.atStart.SameSettings(history.latest):
			programs[name] = ProgramBehind
		default:
			programs[name] = rr.cfg.Program
		}
	}
}
