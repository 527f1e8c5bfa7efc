package cli

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"time"

	"weir/internal/base/exit"
	"weir/internal/run/supervisor"
	"weir/node"
	"weir/node/admin"
	"weir/node/api"
	"weir/node/spec"
	"weir/topology"
)

// runElsewhere runs the pipeline of a file to its end, on other machines as far as its roles can travel.
func runElsewhere(ctx context.Context, cfg runConfig, machines joinConfig, stdout, stderr io.Writer) error {
	began := time.Now()
	f, err := loadOnce(cfg.File, cfg.Set, stderr)
	if err != nil {
		return err
	}
	if err := cfg.checkElsewhere(f, machines.elsewhere()); err != nil {
		return err
	}
	return withRun(cfg, f, []supervisor.Node{{ID: runNode}}, stdout, stderr, func(r *localRun) error {
		r.begin(began)
		ctx, stop := drainOnSignal(ctx, false, r.abandon)
		defer stop()
		defer context.AfterFunc(ctx, r.sayInterrupted)()
		return machines.onCluster(ctx, r.con, func(c *cluster) error { return r.conclude(r.runOn(ctx, c)) })
	})
}

// checkElsewhere refuses flags and taps that need a pipeline which stays in its cluster. flag names the other machines.
func (cfg *runConfig) checkElsewhere(f *spec.File, flag string) error {
	switch {
	case cfg.DataDir != "" || cfg.ReplayDead:
		return exit.Errorf(exit.Usage, "--data-dir and --replay-dead do not go with %s, since the cluster forgets the run at its end: "+
			"to resume and keep dead letters, use weir apply --ship", flag)
	case cfg.Submit != "":
		return exit.Errorf(exit.Usage, "--submit does not go with %s: use weir apply --ship, and then weir submit", flag)
	}
	for _, r := range f.Pipeline.Roles {
		if r.Jobs != nil || r.Put {
			return exit.Errorf(exit.Usage, "role %s takes what others send to the pipeline, which has no lasting name with %s: use weir apply --ship",
				r.Name, flag)
		}
	}
	return nil
}

// runOn runs the pipeline on a cluster.
func (r *localRun) runOn(ctx context.Context, c *cluster) supervisor.Outcome {
	defer r.con.Show("")
	book := admin.NewLogbook(logHandler(r.con, r.cfg.LogLevel))
	h := &here{file: forCluster(r.spec), funcs: r.cfg.Funcs, cluster: c}
	run, err := h.clusterRun(node.Config{Memory: int64(r.cfg.Memory), HTTP: r.cfg.HTTP, Socket: r.socket, Log: slog.New(book), Logbook: book})
	if err != nil {
		return supervisor.Outcome{Err: err, Ended: time.Now(), Started: 1}
	}
	var out supervisor.Outcome
	r.plan[0].ID = run.pipeline.Name
	r.cfg.watchdog.watch(r, run.pipeline.Name)
	run.watchdog = r.cfg.watchdog
	run.fit = fitWhole
	run.sumsUp = true
	run.look = func(st api.Status) {
		st = r.ownStatus(st, run.pipeline.Name)
		p, now := pipelineOf(st, r.spec.Pipeline.Name), time.Now()
		out.Last, out.Exact = &st, p.State == "finished"
		r.meter.Nodes = max(r.meter.Nodes, len(st.Nodes))
		if out.Exact || now.Sub(r.meter.at) >= pollEvery {
			r.meter.add(st, p, now)
			r.meter.draw(r.con)
		}
	}
	out.Err = c.run(ctx, run)
	out.Ended, out.Started = time.Now(), r.meter.Nodes
	return out
}

// forCluster returns a copy of f with the name of a run. The node in this process is the only one of each tap, sink and Go role.
func forCluster(f *spec.File) *spec.File {
	run := *f
	run.Pipeline.Name, run.Pipeline.Roles, run.Roles = runName(f.Pipeline.Name), slices.Clone(f.Pipeline.Roles), maps.Clone(f.Roles)
	for i, logged := range run.Pipeline.Roles {
		if r := run.Roles[logged.Name]; r.Tap != nil || r.Sink != nil || r.Step != nil && r.Step.Go != "" {
			r.Nodes, r.Needs = 1, nil
			run.Roles[logged.Name], run.Pipeline.Roles[i].Needs = r, nil
		}
	}
	return &run
}

// fitWhole gives each whole role no more nodes than the cluster has for it.
func fitWhole(p *topology.Pipeline, st api.Status) error {
	for i, r := range p.Roles {
		p.Roles[i].Nodes = min(r.Nodes, max(len(serving(r, st)), 1))
	}
	return nil
}

// ownStatus returns what a status of the cluster says of this run, under the name that the file has. It leaves out other pipelines,
// nodes that take no part, and elections before the run.
func (r *localRun) ownStatus(st api.Status, run string) api.Status {
	own := onlyPipeline(st, run, r.spec.Pipeline.Name)
	own.Nodes = slices.DeleteFunc(slices.Clone(st.Nodes), func(n api.Node) bool {
		return !slices.ContainsFunc(own.Roles, func(role api.Role) bool { return role.Node == n.ID })
	})
	for len(own.Elections) > 1 && own.Elections[1].CommittedMS < r.meter.began.UnixMilli() {
		own.Elections = own.Elections[1:]
	}
	return own
}
