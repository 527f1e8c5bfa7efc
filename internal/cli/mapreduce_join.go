package cli

import (
	"context"
	"log/slog"

	"weir/internal/exit"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// runJoined runs the pipeline on a cluster. Nodes with --allow-exec run its commands, and a node in this process all other roles.
func (h *here) runJoined(ctx context.Context) error {
	name := h.file.Pipeline.Name
	cfg, err := h.withRoles(node.Config{ID: topology.NodeID(name), Memory: int64(h.memory), Log: slog.New(h.log)}, 1)
	if err != nil {
		return err
	}
	return h.cluster.run(ctx, &clusterRun{pipeline: h.file.Pipeline, file: h.file, config: cfg, hasty: true, fit: enoughReducers, look: func(st api.Status) error {
		h.show(st)
		return nil
	}})
}

// enoughReducers refuses a cluster that has fewer nodes than there are reducers.
func enoughReducers(p *topology.Pipeline, st api.Status) error {
	reduce, _ := p.Role("reduce")
	if have := len(serving(reduce, st)); have < reduce.Nodes {
		return exit.Errorf(exit.Failed, "%s of the cluster may run commands, and -j %d with --key needs as many reducers: choose a lower -j",
			plural(uint64(have), "node"), reduce.Nodes)
	}
	return nil
}
