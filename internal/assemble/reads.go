package assemble

import (
	"context"
	"os/exec"
	"sync"
	"time"

	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/project/environment"
	"weir/internal/responsecache/readlist"
	"weir/internal/worker"
	"weir/internal/worker/readwatch"
	"weir/internal/worker/workerconfig"
)

// questionTimeout bounds the wait for an interpreter, or for the digest of a table.
const questionTimeout = time.Minute

// recordReads makes the role's Recorder see each process of cfg. The node activates it in a run with a data directory.
func (b *roleBuilder) recordReads(cfg *workerconfig.Config) {
	f := b.plan.File()
	if b.result.Reads == nil { // A whole-input role may be configured more than once.
		isFunction := cfg.Function != nil
		b.result.Reads = &readwatch.Recorder{NewScope: func() readwatch.Scope {
			return readwatch.Scope{
				Source: f.ReadSource(b.name), Root: f.WatchedFolder(b.name), IsShipped: f.IsShipped(), Ignores: f.ReadFilter(b.name),
				Notices: f.NamedVariables(b.name), IsFunction: isFunction, IsPython: f.RunsPython(b.name), IsSource: pipefile.IsSourceFile,
			}
		}}
	}
	recorder, adapt := b.result.Reads, cfg.BeforeStart
	if cfg.Function != nil {
		cfg.Function.Reads = recorder
	}
	cfg.BeforeStart = func(cmd *exec.Cmd) error {
		if recorder.BeforeStart(cmd); adapt != nil {
			return adapt(cmd)
		}
		return nil
	}
}

// ReadSource is File.ReadSource, with the answers that need the role's interpreter or a server.
func ReadSource(p *plan.Plan, role string) readlist.Source {
	source := p.File().ReadSource(role)
	source.SearchPath = sync.OnceValue(func() []string { return pythonSearchPath(p, role) })
	lookUpVariable := source.LookUp
	source.LookUp = func(key readlist.Key) (string, bool) {
		if tableKey, hasTable := TableQuestion(p, role); !hasTable || key != tableKey {
			return lookUpVariable(key)
		}
		driver, err := postgresconfig.Slot.Driver()
		if err != nil {
			return "", false
		}
		ctx, cancel := context.WithTimeout(context.Background(), questionTimeout)
		defer cancel()
		digest, err := driver.DigestRows(ctx, p.File().Roles[role].Step.Lookup.Postgres)
		return digest, err == nil // The lookup itself reports the error, or waits for the server.
	}
	return source
}

// TableQuestion returns the question for the rows of a lookup in Postgres. A table that the pipeline reads or writes is its input or
// output, and a pipeline without an end has no results to make again.
func TableQuestion(p *plan.Plan, role string) (_ readlist.Key, hasTable bool) {
	step := p.File().Roles[role].Step
	if step == nil || step.Lookup == nil || step.Lookup.Postgres == nil || p.Endless() {
		return "", false
	}
	table := step.Lookup.Postgres.Table
	for _, r := range p.File().Roles {
		isOutput := r.Sink != nil && r.Sink.Postgres != nil && r.Sink.Postgres.Table == table
		if isOutput || r.Tap != nil && r.Tap.Postgres != nil && r.Tap.Postgres.Table == table {
			return "", false
		}
	}
	return readlist.KeyOf(readlist.Table, table), true
}

// pythonSearchPath asks the interpreter that a function would get. It returns nil if weir would have to build that environment.
func pythonSearchPath(p *plan.Plan, role string) []string {
	f := p.File()
	if !f.RunsPython(role) {
		return nil
	}
	cfg := p.ProgramConfig(role)
	if f.HasProject() {
		env, isBuilt := environment.OfUsersFolder(f.ProjectSettings())
		if isBuilt {
			return nil
		}
		cfg.Env = env.Apply(cfg.Env)
	}
	chooseVirtualenv(f, role, &cfg)
	ctx, cancel := context.WithTimeout(context.Background(), questionTimeout)
	defer cancel()
	return worker.PythonSearchPath(ctx, cfg)
}
