package node

import (
	"context"
	"errors"
	"sync"
	"time"

	"weir/internal/failure/exitcode"
	"weir/node/api"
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
			// A node of the previous release lacks the call. It shares no input, so nobody needs to wait for it.
			rejection, isRejected := errors.AsType[*api.Error](err)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				reports[id] = report
			} else if !isRejected || rejection.Exit != exitcode.Failed {
				silent = append(silent, id)
			}
		})
	}
	group.Wait()
	return reports, silent
}
