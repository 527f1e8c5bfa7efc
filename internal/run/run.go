// Package run runs a pipeline to completion on an execution target: in this process, in child processes on this
// machine, or on a cluster. Each target starts its nodes, follows the pipeline with runmonitor.Watch, and stops the
// nodes again. The package prints nothing. DESIGN.md lists its users.
package run

import (
	"context"
	"fmt"
	"os"
	"time"

	"weir/internal/assemble"
	"weir/internal/cluster/callerdir"
	"weir/internal/connector/kinds"
	"weir/internal/connector/text"
	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/internal/run/runmonitor"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// ErrTimedOut is the cause with which a run's context is canceled when a timeout expires. A timeout differs from Ctrl-C,
// after which the user can cut a long drain short by pressing it again. After a timeout no user is there to do that, so
// the target itself limits how long it waits for the records in flight.
var ErrTimedOut = fmt.Errorf("%w", exitcode.ErrInterrupted)

// TimeoutError is an ErrTimedOut with a longer drain. CallWait is the extra time that the target allows for the calls
// to programs and endpoints that are in progress.
type TimeoutError struct{ CallWait time.Duration }

func (TimeoutError) Error() string { return ErrTimedOut.Error() }
func (TimeoutError) Unwrap() error { return ErrTimedOut }

// Config describes the pipeline to run and the nodes that this process contributes.
type Config struct {
	// Plan describes the pipeline and its roles. Its run mode must match the target. If Plan is nil, Pipeline is run
	// instead, and Node must contain the roles that this process serves.
	Plan     *plan.Plan
	Pipeline topology.Pipeline

	// Node configures each node in this process. The target fills in how the node finds its peers.
	Node node.Config
	// Env is the environment in which the roles of Plan are built. The target fills in the fields that depend on the node.
	Env assemble.Env
	// Adapt is a hook that may modify each role of Plan that this process serves, before the role starts. It may be nil.
	Adapt func(name string, role *node.Role)

	// OnlyRoles, unless nil, lists the only roles of Plan that this process may serve, on a single node.
	OnlyRoles []string
	// Hasty means "abort on interrupt": an interrupt ends the run without draining the records in flight. Set it if a
	// partial result is useless.
	Hasty bool
	// Look is a callback that receives the pipeline's status after each poll, and can end the run by returning an error. It
	// may be nil.
	Look runmonitor.StatusHandler
}

// Target is where a pipeline runs. It is implemented by InProcess, *LocalProcesses and Cluster.
type Target interface {
	run(context.Context, Config) error
}

// Run runs a pipeline on target until the pipeline finishes or fails, or until cfg.Look ends the run. A failed
// pipeline is reported as a *runmonitor.FailedError. Nothing is left running when Run returns.
//
// Canceling ctx interrupts the run. Run then returns the context's cause, or exitcode.ErrInterrupted if the target is
// LocalProcesses.
func Run(ctx context.Context, cfg Config, target Target) error {
	if cfg.Look == nil {
		cfg.Look = func(api.Status) error { return nil }
	}
	return target.run(ctx, cfg)
}

func (cfg Config) pipeline() topology.Pipeline {
	if cfg.Plan != nil {
		return cfg.Plan.Pipeline()
	}
	return cfg.Pipeline
}

// roleNames returns the names of the roles that this process may serve, or nil if there is no plan.
func (cfg Config) roleNames() []string {
	if cfg.Plan == nil || cfg.OnlyRoles != nil {
		return cfg.OnlyRoles
	}
	return cfg.Plan.Roles()
}

// watchPipeline calls runmonitor.Watch, and converts a failed pipeline into an error.
func watchPipeline(ctx context.Context, src runmonitor.StatusSource, pipeline string, onStatus runmonitor.StatusHandler) error {
	p, err := runmonitor.Watch(ctx, src, pipeline, onStatus)
	if p.State == "failed" {
		return &runmonitor.FailedError{Pipeline: p}
	}
	return err
}

// newNode creates one of the nodes of this process. number says which, counting from 1. The node serves each role whose
// setting "nodes" is at least number, except for roles that are shipped to the machines of a cluster.
//
// On a cluster, each tap may also get a block size limiter (tap.Spread), which keeps blocks small enough for all workers
// to stay busy. Whenever the number of workers changes, the caller must pass it to SetWorkers of each of sizeLimiters.
func (cfg Config) newNode(number int) (n *node.Node, sizeLimiters []*text.BlockSizeLimiter, err error) {
	nodeCfg, env := cfg.Node, cfg.Env
	env.Node, env.DataDir, env.Log = nodeCfg.ID, nodeCfg.DataDir, nodeCfg.Log
	// "weir run --join" takes part in a cluster through a temporary node. If the command has a --data-dir, the field Caller
	// describes that directory. The node has a new ID in each run, so its roles store their files under a fixed name instead.
	if nodeCfg.Caller.Path != "" {
		env.Node, env.DataDir = callerdir.NodeName, nodeCfg.Caller.Path
	}
	for _, name := range cfg.roleNames() {
		f, onCluster := cfg.Plan.File(), cfg.Plan.RunMode().Place == plan.RemoteCluster // Place is the execution target.
		r := f.Roles[name]
		// A tap with the trait Unserved runs on no node, because `weir put` supplies its records.
		if r.Nodes < number || onCluster && f.IsShippable(name) || kinds.TapTraits(r.Tap).Unserved {
			continue
		}
		// RunMode.Spread says whether taps get block size limiters. A limiter needs the number of bytes that the tap has left to
		// read, or 0 if that is unknown.
		if onCluster && r.Tap != nil && cfg.Plan.RunMode().Spread {
			size := kinds.InputSize(r.Tap)
			if kinds.TapTraits(r.Tap).Stdin {
				size = text.RemainingBytes(os.Stdin)
			}
			env.Spread = text.NewBlockSizeLimiter(size)
			sizeLimiters = append(sizeLimiters, env.Spread)
		}
		role, err := assemble.BuildRole(cfg.Plan, f.Pipeline.Name+"/"+name, env)
		if err != nil {
			return nil, nil, err
		}
		if nodeCfg.Caller.Path != "" {
			// The cluster knows each run from this directory as a separate pipeline, such as "etl" and then "etl~2". Pass holds
			// that name, and FirstPass strips the suffix, so that the role has the same name in every run.
			role.Name = topology.FirstPass(nodeCfg.Caller.Pass) + "/" + name
		}
		if cfg.Adapt != nil {
			cfg.Adapt(name, &role)
		}
		nodeCfg.Roles = append(nodeCfg.Roles, role)
	}
	n, err = node.New(nodeCfg)
	return n, sizeLimiters, err
}
