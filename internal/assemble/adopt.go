package assemble

import (
	"cmp"
	"log/slog"
	"strings"
	"sync"

	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/roleconfig"
	"weir/stream"
	"weir/topology"
)

// BuildAdoptingRole builds a role from p, the plan of this node's pipeline file, for a node of a cluster. The cluster's
// Raft log has its own version of the pipeline. Wherever the two differ, the role adopts the cluster's settings: its
// Adopt hook rebuilds the role with them. This is how `weir apply` takes effect on a running node.
//
// The node also rebuilds such a role for each run of a cron schedule. Changes that the caller makes to the returned
// Role are lost in a rebuild.
func BuildAdoptingRole(p *plan.Plan, role string, env Env) (roleconfig.Role, error) {
	name := nameInPlan(p, role)
	if err := p.CheckScheduledRole(name); err != nil {
		return roleconfig.Role{}, &stream.ConfigError{Err: err}
	}
	if err := p.CheckStatePersists(name); err != nil {
		return roleconfig.Role{}, &stream.ConfigError{Err: err}
	}
	if err := p.CheckResponseCache(name); err != nil {
		return roleconfig.Role{}, &stream.ConfigError{Err: err}
	}
	env.followsProjectEdits = true
	fromFile, err := BuildRole(p, role, env)
	if err != nil {
		return roleconfig.Role{}, err
	}
	fromFile.Digests = fileDigestsFunc(p.File(), name)
	fromFile.StartupSettings = StartupDependencies(p, name)
	former := &formerRole{plan: p, name: role, env: env, present: fromFile}
	logger := cmp.Or(env.Log, slog.New(slog.DiscardHandler))
	declared, declaredInFile := p.File().Pipeline.Role(name)
	result := fromFile
	// With lists the companion roles, which the node serves together with this one. They must adopt settings too.
	result.With = nil
	for _, companion := range fromFile.With {
		if companion, err = BuildAdoptingRole(p, companion.Name, env); err != nil {
			return roleconfig.Role{}, err
		}
		result.With = append(result.With, companion)
	}
	result.Adopt = func(clusterPipeline topology.Pipeline, r topology.Role) (roleconfig.Role, error) {
		if withheld := rerun.DefaultsToWithhold(p.File(), clusterPipeline.PlanFingerprint); len(withheld) > 0 {
			return former.adopt(withheld, clusterPipeline, r)
		}
		// The Raft log has only a hash of the settings of a tap or sink, so those cannot be adopted. They can only be checked.
		if err := rerun.CheckLocalFile(p, clusterPipeline, r.Name); err != nil {
			return fromFile, err
		}
		// Adopt and WithLoggedStatefulSteps return their receiver itself if nothing has to change.
		adopted, err := p.Adopt(clusterPipeline, r.Name)
		settingsChanged := adopted != p
		if err == nil {
			// The cluster's pipeline may have stateful steps that need to know which file a record came from. A tap of several files
			// must then add record headers that say so.
			adopted = adopted.WithLoggedStatefulSteps(clusterPipeline, r.Name)
			err = adopted.CheckResponseCache(r.Name)
		}
		switch {
		// Schedule.Reads reports that the taps read only in runs that a cron schedule starts. Rebuild although nothing has
		// changed, so that each run lists its files and loads its lookup tables again.
		case adopted == p && clusterPipeline.Schedule.Reads():
		case err != nil || adopted == p:
			return fromFile, err
		case !settingsChanged: // only the tap's headers have changed, which needs no warning
		case declaredInFile && !isEditOf(declared, r):
		case declaredInFile:
			logger.Warn("the role's settings in the file with which this node started differ from the cluster's, which take precedence: "+
				"weir plan of that file shows the differences",
				"pipeline", clusterPipeline.Name, "role", r.Name)
		case r.Settings == nil && r.Kind != topology.KindGo:
			logger.Warn("the cluster knows only the mode of this role: if its file has output or other settings, weir apply that file",
				"pipeline", clusterPipeline.Name, "role", r.Name)
		}
		rebuilt, err := rebuildRole(adopted, r.Name, fromFile, env)
		rebuilt.StartupSettings = fromFile.StartupSettings
		if !settingsChanged {
			rebuilt.Program = fromFile.Program // the hash of what the role runs
		}
		return rebuilt, err
	}
	return result, nil
}

// A formerRole is a role without the defaults that its cluster, which an earlier release has set up, takes at the next apply.
type formerRole struct {
	plan    *plan.Plan
	name    string
	env     Env
	present roleconfig.Role // the role with all defaults

	once  sync.Once
	built roleconfig.Role
	err   error
}

// adopt is roleconfig.Role.Adopt. The result has the hash of the present role, which that apply expects.
func (f *formerRole) adopt(withheld []string, clusterPipeline topology.Pipeline, r topology.Role) (roleconfig.Role, error) {
	f.once.Do(func() {
		var file *pipefile.File
		file, f.err = f.plan.File().WithoutDefaults(withheld)
		if f.err == nil && kinds.SinkTraits(file.Roles[r.Name].Sink).Locks {
			f.err = f.present.Sink.Close() // That sink has not run yet, and locks its files again when it does.
		}
		if f.err == nil {
			f.built, f.err = BuildAdoptingRole(plan.New(file, f.plan.RunMode()), f.name, f.env)
		}
	})
	if f.err != nil {
		return f.present, f.err
	}
	adopted, err := f.built.Adopt(clusterPipeline, r)
	adopted.Program, adopted.StartupSettings = f.present.Program, f.present.StartupSettings
	return adopted, err
}

// isEditOf reports whether "weir plan" would show that a file's role has other settings than the cluster's. A role that
// can use either framing keeps the one that it runs with, so that is no difference.
func isEditOf(inFile, logged topology.Role) bool {
	hasOtherFraming := inFile.Records != logged.Records && !inFile.FlexibleFraming
	return !inFile.SameSettings(logged) || hasOtherFraming
}

// StartupDependencies returns the hook roleconfig.Role.StartupSettings for a role that the node rebuilds at each start.
// The hook encodes what the role reads from the Raft log only at startup, and the node restarts the role when that
// changes.
func StartupDependencies(p *plan.Plan, name string) func(topology.Pipeline) string {
	return func(clusterPipeline topology.Pipeline) string {
		withheld := rerun.DefaultsToWithhold(p.File(), clusterPipeline.PlanFingerprint)
		return p.StartupDependencies(clusterPipeline, name) + strings.Join(withheld, ",")
	}
}

// fileDigestsFunc returns the hook roleconfig.Role.Digests, which hashes the files of a role's program. A program with
// `mode: line` or `mode: frame` keeps running and reads its files only at startup, so its hashes are computed once. Any
// other program reads its files on each invocation.
func fileDigestsFunc(f *pipefile.File, name string) func() map[string]string {
	if mode := f.Roles[name].Mode; mode == topology.KindLine || mode == topology.KindFrame {
		atStart := f.FileDigests(name)
		return func() map[string]string { return atStart }
	}
	return func() map[string]string { return f.FileDigests(name) }
}

// rebuildRole builds the role current again from a plan with different settings. A sink that writes files is reused,
// because it holds the locks on them.
func rebuildRole(p *plan.Plan, name string, current roleconfig.Role, env Env) (roleconfig.Role, error) {
	holdsLocks := kinds.SinkTraits(p.File().Roles[name].Sink).Locks
	if holdsLocks {
		// Build the role with a placeholder sink, which opens no files.
		p = p.WithDiscardSink(name)
	}
	rebuilt, err := BuildRole(p, name, env)
	rebuilt.Name = current.Name
	if holdsLocks {
		rebuilt.Sink, rebuilt.Program = current.Sink, current.Program
	}
	return rebuilt, err
}
