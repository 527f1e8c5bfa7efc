package node

import (
	"cmp"
	"context"
	"net"
	"slices"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/responsecache/cachestore"
	"weir/node/orchestrator"
	"weir/stream/mux"
	"weir/topology"
)

// newResponseCache creates this node's service for the cluster's response cache, and registers the handler for the
// streams that peers open to it. The cache stores the responses of roles with `remember` and the output journals of
// slow roles, so that an expensive call is not repeated.
func (n *Node) newResponseCache() *cachestore.Service {
	s := cachestore.New(cachestore.Config{
		Self: n.self.ID, Dir: cmp.Or(n.cfg.AnswersDir, cachestore.DirPath(n.cfg.DataDir)), OfRun: n.cfg.AnswersDir != "", NoSync: n.dir.noSync,
		Ledger: n.consensus, Stores: n.shards, Log: n.log,
		Upgraded: func() bool {
			return orchestrator.AllKnow(consensus.NewestRules(), n.consensus.State(), n.gossip.Members(), false)
		},
		Dial: func(ctx context.Context, id topology.NodeID) (net.Conn, error) {
			return n.mux.Open(ctx, id, n.peerAddr(id), mux.KindAnswers)
		},
		Beat: func(ctx context.Context, id topology.NodeID) error {
			return n.mux.BeatUnless(ctx, id, n.peerAddr(id), n.idle.idleEndedChan)
		},
		Older: func(id topology.NodeID) bool {
			return slices.ContainsFunc(n.gossip.Members(), func(m gossip.Member) bool { return m.ID == id && m.Rules < consensus.NewestRules() })
		},
	})
	n.mux.Handle(mux.KindAnswers, withPeerID(s.Serve))
	return s
}
