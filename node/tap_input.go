package node

import (
	"context"
	"time"

	"weir/node/peers"
	"weir/node/runner"
	"weir/topology"
)

// tapInputCall is the peer call by which the nodes of a tap compare their files.
const tapInputCall = "tap/input"

// queryTapInputs implements runner.Config.AskInputs.
func (n *Node) queryTapInputs(ctx context.Context, ids []topology.NodeID, own runner.InputReport, timeout time.Duration) (
	map[topology.NodeID]runner.InputReport, []topology.NodeID,
) {
	return peers.AskAll[runner.InputReport](ctx, n.peers, ids, tapInputCall, own, timeout)
}
