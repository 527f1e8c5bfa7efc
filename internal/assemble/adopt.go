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

// BuildAdoptingRole is like BuildRole, but the role adopts the settings of the pipeline in the cluster's Raft log
// wherever they differ from p; see plan.Plan.Adopt. This is how weir apply takes effect on a running node.
//
// The node may rebuild such a role, and does so for each run of a schedule. Changes that the caller makes to the
// returned Role are then lost.
func BuildAdoptingRole(p *plan.Plan, role string, env Env) (runner.Role, error) {
	name := nameInPlan(p, role)
	if err := cmp.Or(p.CheckScheduledRole(name), p.CheckStatePersists(name), p.CheckResponseCache(name)); err != nil {
		return runner.Role{}, &stream.ConfigError{Err: err}
	}
	local, err := BuildRole(p, role, env)
	if err != nil {
		return runner.Role{}, err
	}
	local.Digests = fileDigestsFunc(p.File(), name)
	local.Premises = StartupDependencies(p, name) // The node restarts the role when the result of this hook changes.
	log := cmp.Or(env.Log, slog.New(slog.DiscardHandler))
	_, inFile := p.File().Pipeline.Role(name)
	result := local
	result.With = nil // With lists the roles that the node serves together with this one. They must adopt settings too.
	for _, companion := range local.With {
		if companion, err = BuildAdoptingRole(p, companion.Name, env); err != nil {
			return runner.Role{}, err
		}
		result.With = append(result.With, companion)
	}
	result.Adopt = func(logged topology.Pipeline, r topology.Role) (runner.Role, error) {
		if err := p.CheckLocalFile(logged, r.Name); err != nil {
			return local, err
		}
		adopted, err := p.Adopt(logged, r.Name)
		settingsChanged := adopted != p
		if err == nil {
			adopted = adopted.WithLoggedStatefulSteps(logged, r.Name)
			err = adopted.CheckResponseCache(r.Name)
		}
		switch {
		// A schedule starts the pipeline's runs. Rebuild, so that each run lists its files and loads its tables again.
		case adopted == p && logged.Schedule.Reads():
		case err != nil || adopted == p:
			return local, err
		case !settingsChanged:
		case inFile:
			log.Warn("role has other settings in the cluster than in this node's file, and uses the cluster's: weir plan shows them",
				"pipeline", logged.Name, "role", r.Name)
		case r.Settings == nil && r.Kind != topology.KindGo:
			log.Warn("the cluster knows only the mode of this role: if its file has output or other settings, weir apply that file",
				"pipeline", logged.Name, "role", r.Name)
		}
		rebuilt, err := rebuildRole(adopted, r.Name, local, env)
		rebuilt.Premises = local.Premises
		if !settingsChanged {
			rebuilt.Program = local.Program // the hash of what the role runs
		}
		return rebuilt, err
	}
	return result, nil
}

// StartupDependencies returns the hook runner.Role.Premises for a role that the node rebuilds at each start. The hook
// encodes what the role reads from the Raft log only at startup, and the node restarts the role when that changes.
func StartupDependencies(p *plan.Plan, name string) func(topology.Pipeline) string {
	return func(logged topology.Pipeline) string { return p.StartupDependencies(logged, name) }
}

// fileDigestsFunc returns the hook runner.Role.Digests, which hashes the files of a role's program. A long-running
// program reads its files once at startup, so its hashes are computed once. Any other program reads them on each
// invocation.
func fileDigestsFunc(f *pipefile.File, name string) func() map[string]string {
	if mode := f.Roles[name].Mode; mode == topology.KindLine || mode == topology.KindFrame {
		atStart := f.FileDigests(name)
		return func() map[string]string { return atStart }
	}
	return func() map[string]string { return f.FileDigests(name) }
}

// rebuildRole builds the role current again from a plan with different settings. A sink that writes files is reused,
// because it holds the locks on them.
func rebuildRole(p *plan.Plan, name string, current runner.Role, env Env) (runner.Role, error) {
	holdsLocks := kinds.SinkTraits(p.File().Roles[name].Sink).Locks
	if holdsLocks {
		p = p.WithDiscardSink(name)
	}
	rebuilt, err := BuildRole(p, name, env)
	rebuilt.Name = current.Name
	if holdsLocks {
		rebuilt.Sink, rebuilt.Program = current.Sink, current.Program
	}
	return rebuilt, err
}
