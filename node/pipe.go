package node

import (
	"cmp"
	"context"

	"weir/internal/base/platform"
	"weir/internal/cmdchain"
	"weir/internal/pipefile"
	"weir/node/runner"
	"weir/node/worker"
	"weir/topology"
)

// receivePipe is receive for the role that runs the commands of `weir pipe` on blocks.
func (sh *shipping) receivePipe(ctx context.Context, p topology.Pipeline, r topology.Role) (runner.Maker, func(), error) {
	dir, release, err := sh.enter(ctx, workKey{p.Name, p.BundleOf(r)})
	if err != nil {
		return nil, nil, err
	}
	role, err := sh.pipeRole(p, r, dir)
	if err != nil {
		release()
		return nil, nil, err
	}
	return func(topology.Pipeline, topology.Role) (Role, error) { return role, nil }, release, nil
}

// pipeRole makes that role. Its commands run in dir.
func (sh *shipping) pipeRole(p topology.Pipeline, r topology.Role, dir string) (Role, error) {
	work, err := cmdchain.ParsePipeSpec(r.Spec)
	if err != nil {
		return Role{}, err
	}
	steps, err := work.NewSteps(worker.Config{Dir: dir, Pipeline: p.Name, Node: string(sh.self.ID), Log: sh.warnings.logOf(sh.Node, p)})
	procs := min(cmp.Or(max(work.Procs, 0), platform.AvailableCPUs()), pipefile.MaxCapacity)
	return Role{
		Name: p.Name + "/" + r.Name, Capacity: procs, Procs: procs,
		Handler: &cmdchain.Handler{Commands: steps, Spans: work.Spans, RecordMax: p.RecordMax},
	}, err
}
