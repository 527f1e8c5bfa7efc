package node

import (
	"context"
	"sync"
	"time"

	"weir/node/internal/peers"
	"weir/node/internal/taps"
	"weir/topology"
)

// tapInputCall is the peer call by which the nodes of a tap compare their files.
const tapInputCall = "tap/input"

// queryTapInputs implements taps.NodeConfig.AskInputs.
func (n *Node) queryTapInputs(ctx context.Context, ids []topology.NodeID, own taps.InputReport, timeout time.Duration) (
	map[topology.NodeID]taps.InputReport, []topology.NodeID,
) {
	reports := make(map[topology.NodeID]taps.InputReport)
	var silent []topology.NodeID
	var mu sync.Mutex
	var group sync.WaitGroup
	for _, id := range ids {
		group.Go(func() { // bounded by timeout
			ctx, cancel := n.peers.WithTimeout(ctx, id, timeout)
			defer cancel()
			report, err := peers.AskOne[taps.InputReport](ctx, n.peers, id, tapInputCall, own)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				reports[id] = report
			} else {
				silent = append(silent, id)
			}
		})
	}
	group.Wait()
	return reports, silent
}
