package node

import (
	"context"
	"time"

	"weir/internal/jobs/admit"
	"weir/node/peers"
	"weir/topology"
)

// callLoads is how a tap of jobs asks a node what its roles could start.
const callLoads = "jobs/loads"

func (n *Node) askLoads(ctx context.Context, nodes []topology.NodeID, pipeline string, wait time.Duration) map[topology.NodeID][]admit.Load {
	loads, _ := peers.AskAll[[]admit.Load](ctx, n.peers, nodes, callLoads, pipeline, wait) // a silent node starts nothing
	return loads
}
