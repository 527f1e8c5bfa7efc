package node

import (
	"cmp"
	"context"

	"weir/internal/assemble/cmdchain"
	"weir/internal/base/platform"
	"weir/internal/pipefile"
	"weir/internal/worker/workerconfig"
	"weir/node/internal/runner"
	"weir/topology"
)

// preparePipeRole prepares this node to run a role of `weir pipe --join`, which ships a chain of shell commands to the
// cluster instead of a pipeline file. It fetches the files that the commands need. It returns a runner.Maker, the
// function that the node's runner calls to get the role, and a function that releases the role's working directory.
func (sh *shipManager) preparePipeRole(ctx context.Context, p topology.Pipeline, r topology.Role) (runner.Maker, func(), error) {
	dir, release, err := sh.acquireWorkDir(ctx, workDirKey{p.Name, p.BundleOf(r)})
	if err != nil {
		return nil, nil, err
	}
	role, err := sh.buildPipeRole(p, r, dir)
	if err != nil {
		release()
		return nil, nil, err
	}
	return func(topology.Pipeline, topology.Role) (Role, error) { return role, nil }, release, nil
}

// buildPipeRole builds the role that runs the commands of `weir pipe` on each block, with dir as working directory.
func (sh *shipManager) buildPipeRole(p topology.Pipeline, r topology.Role, dir string) (Role, error) {
	chain, err := cmdchain.ParsePipeSpec(r.Spec) // r.Spec is the role's definition in the Raft log.
	if err != nil {
		return Role{}, err
	}
	// NewSteps prepares each shell command for running. Despite the name, no built-in steps are involved. The logger also
	// collects warnings for the user who runs `weir pipe`.
	log := sh.warnings.loggerFor(sh.Node, p, true) // true: the caller must get all of stderr
	commands, err := chain.NewSteps(workerconfig.Config{Dir: dir, Pipeline: p.Name, Node: string(sh.self.ID), Log: log})
	// Run the requested number of processes, or else one for each CPU.
	numProcesses := min(cmp.Or(max(chain.Procs, 0), platform.AvailableCPUs()), pipefile.MaxCapacity)
	return Role{
		// Capacity is how many records are processed concurrently, here one for each process.
		Name: p.Name + "/" + r.Name, Capacity: numProcesses, Procs: numProcesses,
		// Spans is set if the input is JSON whose values may span several lines. A failure of the commands may then only mean
		// that a block ended within a value. RecordMax limits a record's size.
		Handler: &cmdchain.Handler{Commands: commands, Spans: chain.Spans, RecordMax: p.RecordMax},
	}, err
}
