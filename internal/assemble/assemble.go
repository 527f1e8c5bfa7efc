// Package assemble builds the runnable roles of a node from a plan. Package plan decides how each role is configured.
// This package adds what only a node has, such as its name, its data directory and its logger, and opens the taps,
// sinks and handlers that the plan describes.
package assemble

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"

	"weir/internal/base/platform"
	"weir/internal/base/resources"
	"weir/internal/connector/text"
	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/internal/project"
	"weir/internal/roleconfig"
	"weir/internal/whole"
	"weir/internal/worker"
	"weir/internal/worker/workerconfig"
	"weir/stream"
	"weir/topology"
)

// Env holds what a node adds to a plan.
type Env struct {
	Node    topology.NodeID           // replaces {node} in file names
	DataDir string                    // must be set if and only if the plan's run mode has data directories
	Stdin   io.Reader                 // input of a stdin tap; nil means os.Stdin
	Stdout  io.Writer                 // output of a stdout sink; nil means os.Stdout
	Log     *slog.Logger              // nil discards log output
	Funcs   map[string]stream.Handler // implementations of the roles with the key go

	// RunDir is the data directory of weir run, which contains DataDir. It is "" if the node is not part of such a run.
	RunDir string
	// AllowDuplicates is the flag --allow-duplicates of that run.
	AllowDuplicates bool
	// HeldSinks lists the file sinks whose output that run publishes itself. They write to hidden directories.
	HeldSinks []string
	// HidesCopies is connector.SinkEnv.HidesCopies.
	HidesCopies bool
	// Spread, if not nil, is a block size policy. It chooses how many lines a tap puts into each record, so that the
	// input can be distributed over the workers of a cluster.
	Spread *text.BlockSizeLimiter
	// Whole, if not nil, lets the simulator modify the configuration of a role in mode: whole, such as its disk.
	Whole interface{ Adapt(*whole.Config) }
	// WholeRun, if not nil, replaces the program of a role in mode: whole.
	WholeRun whole.Run
	// WithoutProject is set for a mock, which needs no environment.
	WithoutProject bool

	followsProjectEdits bool // set by BuildAdoptingRole; see roleBuilder.beforeStart
}

// ThisMachine returns the size of this machine, for use in a plan.RunMode.
func ThisMachine() plan.Machine {
	return plan.Machine{
		CPUs: platform.AvailableCPUs(), Threads: platform.WorkerCount(),
		TotalMemory: platform.AvailableMemory(), ListGPUs: resources.VisibleGPUs,
	}
}

// A usageError reports that a node was told to serve a role that it cannot serve.
type usageError string

func (e usageError) Error() string { return string(e) }

// ExitCode returns the exit code for usage errors. stream.ExitCode finds this method in an error chain.
func (usageError) ExitCode() int { return exitcode.Usage }

// A roleBuilder builds one role.
type roleBuilder struct {
	Env
	plan   *plan.Plan
	name   string // the role's name, without the pipeline prefix
	result roleconfig.Role

	project *project.Environment // nil unless the role runs a program of a project

	codeVersion atomic.Pointer[string] // nil unless trackCodeVersion applies to the role
}

// BuildRole builds one role of a plan. role has the form "role" or "pipeline/role". If a program cannot be run, the
// error is a *stream.ConfigError.
//
// When BuildRole returns, the file of a sink is open and locked, but unmodified. The node that runs the role closes it.
// An aggregate may run as two roles: the first computes partial results, and the second combines them. The result is
// then the first role, and its field With holds the second.
func BuildRole(p *plan.Plan, role string, env Env) (roleconfig.Role, error) {
	f, name := p.File(), nameInPlan(p, role)
	r, ok := f.Roles[name]
	if !ok {
		available := strings.Join(p.DeclaredRoles(), ", ")
		return roleconfig.Role{}, usageError(fmt.Sprintf("pipeline %s has no role %s: it has %s", f.Pipeline.Name, name, available))
	}
	if err := f.CheckVariables(name); err != nil {
		return roleconfig.Role{}, err
	}
	if err := checkInputIsNotOutput(f, r); err != nil {
		return roleconfig.Role{}, err
	}
	limits := p.LoadLimits(name)
	b := &roleBuilder{Env: env, plan: p, name: name, result: roleconfig.Role{
		Name: role, Dir: f.Dir, Program: f.ProgramHash(name), Attempts: r.Attempts, Backoff: stream.Backoff(r.Backoff),
		Capacity: limits.Capacity, HandlerLoops: limits.HandlerLoops, Procs: limits.Procs,
		// Pauses is the total retry delay of a record. Sharing configures work stealing.
		DrainTimeout: limits.DrainTimeout, Pauses: limits.Pauses, Rate: limits.Rate, Assembly: limits.Assembly, Sharing: limits.Sharing,
		Linger: limits.Linger, Remembers: p.CachesResponses(name), OnOutage: p.OutagePolicy(), Outage: r.Outage,
	}}
	b.result.NonIdempotent = r.NonIdempotent()
	b.result.Version = versionFunc(p, name) // Version returns a hash of everything that determines the role's outputs.
	b.result.Inspect = b.inspect
	if err := b.build(); err != nil {
		return roleconfig.Role{}, fmt.Errorf("role %s: %w", name, err)
	}
	if b.codeVersion.Load() != nil {
		b.result.CodeVersion = func() string { return *b.codeVersion.Load() }
	}
	if err := b.addConverters(); err != nil {
		return roleconfig.Role{}, err
	}
	return b.result, nil
}

// TryLoad calls worker.TryLoad for the program or function of a role. It does nothing for other roles.
func TryLoad(ctx context.Context, p *plan.Plan, name string, env Env) error {
	if kind := p.Kind(name); kind != plan.KindProgram && kind != plan.KindWhole {
		return nil
	}
	b := &roleBuilder{Env: env, plan: p, name: name}
	if err := b.openProject(); err != nil {
		return err
	}
	return worker.TryLoad(ctx, b.programConfig())
}

// nameInPlan strips the "pipeline/" prefix from the name of a node's role.
func nameInPlan(p *plan.Plan, role string) string {
	return strings.TrimPrefix(role, p.File().Pipeline.Name+"/")
}

// build creates the role's tap, sink or handler, depending on its kind.
func (b *roleBuilder) build() (err error) {
	if err := b.plan.CheckResources(b.name); err != nil {
		return &stream.ConfigError{Err: err}
	}
	if err := b.openProject(); err != nil {
		return err
	}
	switch p := b.plan; p.Kind(b.name) {
	case plan.KindTap:
		return b.buildTap()
	case plan.KindSink:
		b.result.Sink, err = b.openSink()
	case plan.KindEndpoint:
		cfg := p.EndpointConfig(b.name)
		cfg.Log = b.Log
		b.result.Handler, err = worker.HTTP(cfg)
	case plan.KindMerge:
		b.result.Handler = worker.Merge(p.MergeConfig(b.name))
	case plan.KindProgram:
		b.result.Handler, err = worker.New(b.programConfig())
	case plan.KindStep:
		return b.buildStep()
	case plan.KindOperator: // a stateful step, which is opened later, on the state store of its shard
		b.result.Shard, b.result.ShardTakesBuffers = b.openOperator, true
	case plan.KindTotal, plan.KindWhole: // KindTotal combines an aggregate's partial results. KindWhole is a program in mode: whole.
		return b.buildWholeInputRole()
	}
	return err
}

// programConfig returns the plan's configuration of the role's program, completed with the node's name and logger.
func (b *roleBuilder) programConfig() workerconfig.Config {
	cfg := b.plan.ProgramConfig(b.name)
	cfg.Node = string(b.Node)
	cfg.Log, cfg.SpillDir = b.Log, b.DataDir
	cfg.Env, cfg.BeforeStart = b.project.Apply(cfg.Env), b.beforeStart()
	chooseVirtualenv(b.plan.File(), b.name, &cfg)
	b.recordReads(&cfg)
	b.passColumnTypes(&cfg)
	b.trackCodeVersion(&cfg)
	return cfg
}

// openWithFraming opens a tap or a role in mode: whole with the plan's framing (lines, blocks or files). The cluster's Raft
// log may later require blocks instead of lines or vice versa, so it also installs the role's BuildForFraming hook, which
// reopens the role with a given framing. If the framing is unchanged, the hook returns the same tap and sink again, because
// a new tap would not know that it has been opened before.
func (b *roleBuilder) openWithFraming(open func(framing string) (stream.Tap, stream.Sink, error)) error {
	r := b.plan.File().Roles[b.name]
	current := r.Records // Records is the role's framing.
	tap, sink, err := open(current)
	b.result.Tap, b.result.Sink = tap, sink
	if err != nil || tap == nil || current == plan.Files || current == plan.Tables {
		return err
	}
	b.result.BuildForFraming = func(framing string) (stream.Tap, stream.Sink, error) {
		if r.Records == plan.Lines && !r.AnyRecords && framing == plan.Blocks { // AnyRecords is set if the role accepts either framing.
			return nil, nil, errors.New(
				"it was started with records: block, but this file needs lines: write records: block there, or start over with --from-start")
		}
		if framing != current {
			current = framing
			tap, sink, err = open(framing)
		}
		return tap, sink, err
	}
	return nil
}
