package cli

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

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
	return h.cluster.run(ctx, &clusterRun{pipeline: h.file.Pipeline, config: cfg, hasty: true, fit: enoughReducers, look: func(st api.Status) error {
		h.show(st)
		return reducerLost(st, pipelineOf(st, name))
	}})
}

// reducerLost returns an error if a node has died that had lines for the reduce command. No other node has them.
func reducerLost(st api.Status, p api.Pipeline) error {
	for _, tap := range p.Taps {
		dead := func(n api.Node) bool { return n.ID == tap.Node && (n.State == "dead" || n.State == "left") }
		if tap.Role == "reduce" && !tap.Done && slices.ContainsFunc(st.Nodes, dead) {
			return fmt.Errorf("node %s is gone, and the input of the reduce command with it: run this again", tap.Node)
		}
	}
	return nil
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
