// Package assemble makes the roles of a node from a plan. It decides nothing: it adds what only a node has, such as its name, its
// data directory and its log, and opens what the plan describes.
package assemble

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"weir/internal/base/platform"
	"weir/internal/exitcode"
	"weir/internal/plan"
	"weir/node/runner"
	"weir/node/tap"
	"weir/node/whole"
	"weir/node/worker"
	"weir/stream"
	"weir/topology"
)

// Env is what a node adds to a plan.
type Env struct {
	Node    topology.NodeID           // stands for {node} in the names of files
	DataDir string                    // must be set exactly if the plan's way has data directories
	Stdin   io.Reader                 // of a stdin tap; nil = os.Stdin
	Stdout  io.Writer                 // of a stdout sink; nil = os.Stdout
	Log     *slog.Logger              // nil = discard
	Funcs   map[string]stream.Handler // the code of roles with the key go

	// RunDir is the data directory of weir run, of which DataDir is a part; "": the node is of no such run.
	RunDir string
	// Spread fits the blocks of a tap to the workers of a cluster; nil: nothing does.
	Spread *tap.Spread
	// Whole lets the simulator change the settings of a whole role, such as its disk; nil: nothing does.
	Whole interface{ Adapt(*whole.Config) }
	// WholeRun runs the program of a whole role; nil: that of the plan.
	WholeRun whole.Run
}

// ThisMachine returns the size of this machine, for a plan.RunMode.
func ThisMachine() plan.Machine {
	return plan.Machine{CPUs: platform.AvailableCPUs(), Threads: platform.WorkerCount()}
}

// usageError says that a node was given a role which it cannot have.
type usageError string

func (e usageError) Error() string { return string(e) }

// ExitCode is what stream.ExitCode finds.
func (usageError) ExitCode() int { return exitcode.Usage }

// builder makes one role.
type builder struct {
	Env
	plan *plan.Plan
	name string // of the role, without its pipeline
	made runner.Role
}

// BuildRole makes a role of a plan, named "role" or "pipeline/role". Its error is a *stream.ConfigError where a program cannot be run.
// When Role returns, the file of a sink is open, locked and unchanged. The node that runs the role closes it.
// The role of an aggregate has its total in With.
func BuildRole(p *plan.Plan, role string, env Env) (runner.Role, error) {
	f, name := p.File(), nameIn(p, role)
	r, ok := f.Roles[name]
	if !ok {
		have := strings.Join(p.DeclaredRoles(), ", ")
		return runner.Role{}, usageError(fmt.Sprintf("pipeline %s has no role %s: it has %s", f.Pipeline.Name, name, have))
	}
	if err := cmp.Or(f.CheckVariables(name), readsOutput(f, r)); err != nil {
		return runner.Role{}, err
	}
	load := p.LoadLimits(name)
	b := &builder{Env: env, plan: p, name: name, made: runner.Role{
		Name: role, Dir: f.Dir, Program: f.ProgramHash(name), Attempts: r.Attempts, Backoff: stream.Backoff(r.Backoff),
		Capacity: load.Capacity, HandlerLoops: load.HandlerLoops, Procs: load.Procs,
		Patience: load.Patience, Pauses: load.Pauses, Rate: load.Rate, Gather: load.Gather, Sharing: load.Sharing,
		Linger: load.Linger, Remembers: p.CachesResponses(name),
	}}
	b.made.Version = version(p, name)
	if err := b.build(); err != nil {
		return runner.Role{}, fmt.Errorf("role %s: %w", name, err)
	}
	return b.made, nil
}

// nameIn returns the name that a role of a node has in the plan.
func nameIn(p *plan.Plan, role string) string {
	return strings.TrimPrefix(role, p.File().Pipeline.Name+"/")
}

// build gives the role what does its work.
func (b *builder) build() (err error) {
	switch p := b.plan; p.Kind(b.name) {
	case plan.KindTap:
		return b.tap()
	case plan.KindSink:
		b.made.Sink, err = b.sink()
	case plan.KindEndpoint:
		b.made.Handler, err = worker.HTTP(p.EndpointConfig(b.name))
	case plan.KindMerge:
		b.made.Handler = worker.Merge(p.MergeConfig(b.name))
	case plan.KindProgram:
		b.made.Handler, err = worker.New(b.program())
	case plan.KindStep:
		return b.step()
	case plan.KindOperator:
		b.made.Shard = b.openOperator
	case plan.KindTotal, plan.KindWhole:
		return b.whole()
	}
	return err
}

func (b *builder) program() worker.Config {
	cfg := b.plan.ProgramConfig(b.name)
	cfg.Node = string(b.Node)
	cfg.Log = b.Log
	return cfg
}

// cuts gives a tap or a whole role what open makes for the plan's cut, and a Cut by which the cluster's log can ask for the other one.
// Cut keeps what it has made last, since a tap knows whether it was opened before.
func (b *builder) cuts(open func(records string) (stream.Tap, stream.Sink, error)) error {
	r := b.plan.File().Roles[b.name]
	current := r.Records
	tap, sink, err := open(current)
	b.made.Tap, b.made.Sink = tap, sink
	if err != nil || tap == nil || current == plan.Files {
		return err
	}
	b.made.Cut = func(records string) (stream.Tap, stream.Sink, error) {
		if r.Records == plan.Lines && !r.AnyRecords && records == plan.Blocks {
			return nil, nil, errors.New("it has begun with records: block, and this file needs lines: write records: block there, or start over with --from-start")
		}
		if records != current {
			current = records
			tap, sink, err = open(records)
		}
		return tap, sink, err
	}
	return nil
}
