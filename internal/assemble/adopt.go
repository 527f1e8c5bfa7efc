package assemble

import (
	"cmp"
	"log/slog"

	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/node/runner"
	"weir/stream"
	"weir/topology"
)

// BuildAdoptingRole is Role for a role that behaves as the cluster's pipeline says, whatever p says: see plan.Plan.Adopt. The node may
// assemble such a role again, so changes that the caller makes to the Role do not last. It does so for each run of a schedule.
func BuildAdoptingRole(p *plan.Plan, role string, env Env) (runner.Role, error) {
	name := nameIn(p, role)
	if err := cmp.Or(p.CheckScheduledRole(name), p.CheckStatePersists(name), p.CheckResponseCache(name)); err != nil {
		return runner.Role{}, &stream.ConfigError{Err: err}
	}
	own, err := BuildRole(p, role, env)
	if err != nil {
		return runner.Role{}, err
	}
	own.Digests = digests(p.File(), name)
	own.Premises = StartupDependencies(p, name)
	log := cmp.Or(env.Log, slog.New(slog.DiscardHandler))
	_, inFile := p.File().Pipeline.Role(name)
	made := own
	made.With = nil
	for _, with := range own.With {
		if with, err = BuildAdoptingRole(p, with.Name, env); err != nil {
			return runner.Role{}, err
		}
		made.With = append(made.With, with)
	}
	made.Adopt = func(logged topology.Pipeline, r topology.Role) (runner.Role, error) {
		if err := p.CheckLocalFile(logged, r.Name); err != nil {
			return own, err
		}
		adopted, err := p.Adopt(logged, r.Name)
		changed := adopted != p
		if err == nil {
			adopted = adopted.WithLoggedOperators(logged, r.Name)
			err = adopted.CheckResponseCache(r.Name)
		}
		switch {
		case adopted == p && logged.Schedule.Reads(): // Each run lists its files and loads its tables anew.
		case err != nil || adopted == p:
			return own, err
		case !changed:
		case inFile:
			log.Warn("role has other settings in the cluster than in this node's file, and uses the cluster's: weir plan shows them",
				"pipeline", logged.Name, "role", r.Name)
		case r.Settings == nil && r.Kind != topology.KindGo:
			log.Warn("the cluster knows only the mode of this role: if its file has output or other settings, weir apply that file",
				"pipeline", logged.Name, "role", r.Name)
		}
		again, err := reassemble(adopted, r.Name, own, env)
		again.Premises = own.Premises
		if !changed {
			again.Program = own.Program
		}
		return again, err
	}
	return made, nil
}

// StartupDependencies returns the Premises of a role that the node assembles again at each of its starts.
func StartupDependencies(p *plan.Plan, name string) func(topology.Pipeline) string {
	return func(logged topology.Pipeline) string { return p.StartupDependencies(logged, name) }
}

// digests returns the Digests of a role. A program that stays has read its files when it began. Any other reads them for each run.
func digests(f *pipefile.File, name string) func() map[string]string {
	if mode := f.Roles[name].Mode; mode == topology.KindLine || mode == topology.KindFrame {
		began := f.FileDigests(name)
		return func() map[string]string { return began }
	}
	return func() map[string]string { return f.FileDigests(name) }
}

// reassemble makes the role own anew from a plan with other settings. A sink of files stays, since it holds their locks.
func reassemble(p *plan.Plan, name string, own runner.Role, env Env) (runner.Role, error) {
	locks := kinds.SinkTraits(p.File().Roles[name].Sink).Locks
	if locks {
		p = p.WithDiscardSink(name)
	}
	made, err := BuildRole(p, name, env)
	made.Name = own.Name
	if locks {
		made.Sink, made.Program = own.Sink, own.Program
	}
	return made, err
}
