package runner

import (
	"errors"

	"weir/consensus"
	"weir/topology"
)

// Roles whose settings come from the pipeline: see Role.Adopt.

// ProgramBehind stands in a report for the hash of a role that runs with the settings of an earlier version.
const ProgramBehind = "behind"

// errSettings says why a role starts again.
var errSettings = errors.New("the pipeline has other settings for it")

// adoption is what a role that runs knows of its settings.
type adoption struct {
	began, seen topology.Role // the role in the State when it started, and in the last State
}

// adopter returns the Adopt of a role of this node; nil: it has none.
func (rn *Runner) adopter(p consensus.Pipeline, r topology.Role) func(topology.Pipeline, topology.Role) (Role, error) {
	if i := rn.configured(p, r); i >= 0 && p.Home == "" {
		return rn.Roles[i].Adopt
	}
	return nil
}

// outdated reports whether a role that runs must start again with new settings. Upstream roles then send again what it had not acked.
// Only a handler does so: taps, sinks and whole roles keep their settings until their node starts again, unless they are overtaken. So does
// a role whose program does not fit the new settings, which lets its nodes be replaced one after the other.
func (rn *Runner) outdated(rr *roleRun, p consensus.Pipeline, r topology.Role) bool {
	rn.mu.Lock()
	a, adopts := rn.adopted[rr.key]
	if adopts {
		rn.adopted[rr.key] = adoption{a.began, r}
	}
	rn.mu.Unlock()
	if !adopts || rr.cfg.Handler == nil || r.Settings == nil || r.SameSettings(a.seen) || r.SameSettings(a.began) {
		return false
	}
	cfg, err := rn.adopter(p, r)(p.Whole(), r)
	if err == nil {
		err = rn.fits(rr.key, r, cfg)
	}
	if err != nil {
		rn.Log.Warn("role keeps its earlier settings until its node starts again", "pipeline", p.Name, "role", r.Name, "why", err)
	}
	return err == nil
}

// premises is what Role.Premises has returned at the start of a role, with the pipeline for which that was last checked.
type premises struct {
	text    string
	version uint64
	basis   string
	leaving bool // Parts of earlier versions were still there.
}

// overtaken reports whether a role must start again because its Premises have changed. It waits until the old edges are empty, since
// what it sends again would take the new ones too.
func (rn *Runner) overtaken(rr *roleRun, p consensus.Pipeline, r topology.Role) bool {
	was := rr.premises
	if rr.cfg.Premises == nil || p.Ends() || was.version == p.Version && was.basis == p.Basis && !was.leaving {
		return false
	}
	rr.premises = premises{text: was.text, version: p.Version, basis: p.Basis}
	if rr.cfg.Premises(p.Whole()) == was.text {
		return false
	}
	if adopt := rn.adopter(p, r); adopt != nil && !rn.receives(p, r) {
		if _, err := adopt(p.Whole(), r); err != nil {
			rn.Log.Warn("role keeps its earlier settings until its node starts again", "pipeline", p.Name, "role", r.Name, "why", err)
			return false
		}
	}
	return true
}

// adoptedPrograms adds the hashes of the roles that run with a pipeline's settings, by "pipeline/role".
func (rn *Runner) adoptedPrograms(programs map[string]string) {
	rn.mu.Lock()
	defer rn.mu.Unlock()
	for key, a := range rn.adopted {
		rr := rn.roles[key]
		switch name := key.Pipeline + "/" + key.Role; {
		case rr.ctx.Err() != nil:
		case a.began.Settings != nil && a.seen.Settings != nil && !a.began.SameSettings(a.seen):
			programs[name] = ProgramBehind
		default:
			programs[name] = rr.cfg.Program
		}
	}
}
