package node

import (
	"context"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/node/orchestrator"
	"weir/stream"
	"weir/topology"
)

// gossipLook is how often a node looks whether gossip has told the releases of all others.
const gossipLook = 50 * time.Millisecond

// awaitRelease returns when a pipeline may be proposed. It refuses what an older node would ignore, such as a schedule.
func (n *Node) awaitRelease(ctx context.Context, p topology.Pipeline) error {
	for since := time.Now(); orchestrator.NewFeature(p) != ""; {
		s, members := n.consensus.State(), n.gossip.Members()
		self, _ := s.Node(n.self.ID)
		_, exists := s.Pipeline(p.Name)
		switch err := orchestrator.CheckRelease(p, s, members); {
		case self.Boot != n.self.Boot: // A saved State may lack nodes.
			since = time.Now()
		case err == nil || exists:
			return nil
		case !orchestrator.AllKnow(consensus.RulesKnown, s, members, true) && time.Since(since) > releaseWait:
			return &stream.ConfigError{Err: err}
		}
		if err := wait.Sleep(ctx, gossipLook); err != nil {
			return err
		}
	}
	return nil
}
