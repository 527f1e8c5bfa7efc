package cli

import (
	"context"
	"time"

	"weir/node/api"
	"weir/topology"
)

// warningsEvery is how often the nodes are asked for warnings while a run lasts.
const warningsEvery = 250 * time.Millisecond

// warnings shows what the nodes log for one pass of a run, such as the stderr of its programs.
type warnings struct {
	run   *clusterRun
	nodes []api.Node // that run commands, as of the last status
	had   map[topology.NodeID]int
	at    time.Time // of the last fetch
}

// see takes in a status, and fetches the warnings if it is time for that. It does not wait for a node that may be dead.
func (w *warnings) see(ctx context.Context, st api.Status) {
	if w.nodes = serving(topology.Role{}, st); time.Since(w.at) >= warningsEvery {
		w.fetch(ctx, false)
	}
}

// fetch logs the new warnings. Those of the hosts of --on come through ssh, with the rest of their logs.
func (w *warnings) fetch(ctx context.Context, last bool) {
	r := w.run
	if r.cluster.hosts != nil || r.pipeline.Owner == "" {
		return
	}
	var ids []topology.NodeID
	for _, n := range w.nodes {
		if last || n.State == "alive" {
			ids = append(ids, topology.NodeID(n.ID))
		}
	}
	r.node.LogWarnings(ctx, r.pipeline.Name, ids, w.had)
	w.at = time.Now()
}
