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

// newAnswers makes this node's access to stored answers, and serves the streams that lead to it.
func (n *Node) newAnswers() *cachestore.Service {
	s := cachestore.New(cachestore.Config{
		Self: n.self.ID, Dir: cmp.Or(n.cfg.AnswersDir, cachestore.DirPath(n.cfg.DataDir)), OfRun: n.cfg.AnswersDir != "", NoSync: n.dir.noSync,
		Ledger: n.consensus, Stores: n.stores, Log: n.log,
		Upgraded: func() bool {
			return orchestrator.AllKnow(consensus.NewestRules(), n.consensus.State(), n.gossip.Members(), false)
		},
		Dial: func(ctx context.Context, id topology.NodeID) (net.Conn, error) {
			return n.mux.Open(ctx, id, n.addrOf(id), mux.KindAnswers)
		},
		Beat: func(ctx context.Context, id topology.NodeID) error {
			return n.mux.BeatUnless(ctx, id, n.addrOf(id), n.rest.until)
		},
		Older: func(id topology.NodeID) bool {
			return slices.ContainsFunc(n.gossip.Members(), func(m gossip.Member) bool { return m.ID == id && m.Rules < consensus.NewestRules() })
		},
	})
	n.mux.Handle(mux.KindAnswers, onlyID(s.Serve))
	return s
}
