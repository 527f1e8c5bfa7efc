package cli

import (
	"context"
	"log/slog"

	"weir/internal/base/exit"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// runJoined runs the pipeline on a cluster. Nodes with --allow-exec run its commands, and a node in this process all other roles.
func (h *here) runJoined(ctx context.Context) error {
	r, err := h.clusterRun(node.Config{Memory: int64(h.memory), Log: slog.New(h.log)})
	if err != nil {
		return err
	}
	r.hasty, r.fit = true, h.fit
	r.look = h.show
	return h.cluster.run(ctx, r)
}

// fit refuses a cluster that has fewer nodes than -j asks for reducers. Without -j it takes as many as there are.
// Nodes of older releases get bare commands, if these need no files.
func (h *here) fit(p *topology.Pipeline, st api.Status) error {
	for i, r := range p.Roles {
		if st.Rules == 0 && p.Bundle == "" {
			p.Roles[i].Spec, p.Roles[i].Sh = "", h.file.Roles[r.Name].Sh
		}
	}
	if !h.allReducers {
		return fitWhole(p, st)
	}
	reduce, _ := p.Role("reduce")
	if have := len(serving(reduce, st)); have < reduce.Nodes {
		return exit.Errorf(exit.Failed, "%s of the cluster may run commands, and -j %d with --key needs as many reducers: choose a lower -j",
			plural(uint64(have), "node"), reduce.Nodes)
	}
	return nil
}
