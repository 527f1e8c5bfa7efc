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
		// With OfRun, the directory belongs to a single run and holds its cache. Otherwise it holds only output journals.
		Self: n.self.ID, Dir: cmp.Or(n.cfg.AnswersDir, cachestore.DirPath(n.cfg.DataDir)), OfRun: n.cfg.AnswersDir != "", NoSync: n.dir.noSync,
		// Ledger is the Raft log here, and Stores hosts the cache's replicated shards.
		Ledger: n.consensus, Stores: n.shards, Log: n.log,
		// Upgraded reports whether all nodes support the newest feature version, including those that gossip has not seen.
		Upgraded: func() bool {
			return orchestrator.AllKnow(consensus.NewestRules(), n.consensus.State(), n.gossip.Members(), false)
		},
		Dial: func(ctx context.Context, id topology.NodeID) (net.Conn, error) {
			return n.mux.Open(ctx, id, n.peerAddr(id), mux.KindAnswers)
		},
		// Beat exchanges heartbeats with a peer to detect its death. They pause while this node holds no records.
		Beat: func(ctx context.Context, id topology.NodeID) error {
			return n.mux.BeatUnless(ctx, id, n.peerAddr(id), n.idle.idleEndedChan)
		},
		// Older reports whether a peer has an earlier feature version.
		Older: func(id topology.NodeID) bool {
			return slices.ContainsFunc(n.gossip.Members(), func(m gossip.Member) bool { return m.ID == id && m.Rules < consensus.NewestRules() })
		},
	})
	n.mux.Handle(mux.KindAnswers, withPeerID(s.Serve))
	return s
}
