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
// streams that peers open to it. The service stores the responses of roles with `remember` and the output journals of
// slow roles, so that an expensive call is not repeated. In the names AnswersDir and KindAnswers, "answers" stands for
// both kinds of entries.
func (n *Node) newResponseCache() *cachestore.Service {
	s := cachestore.New(cachestore.Config{
		// AnswersDir is set if one run has a cache directory of its own. OfRun tells the service so. Otherwise Dir is in the
		// node's data directory and holds only output journals, while the responses are in replicated shards.
		Self: n.self.ID, Dir: cmp.Or(n.cfg.AnswersDir, cachestore.DirPath(n.cfg.DataDir)), OfRun: n.cfg.AnswersDir != "", NoSync: n.dir.noSync,
		// Ledger is the service's access to the Raft log, not a tap's read history. Stores hosts the cache's replicated shards.
		Ledger: n.consensus, Stores: n.shards, Log: n.log,
		// Upgraded reports whether all nodes support the newest feature version (NewestRules). The argument false means that
		// the nodes which the log lists but gossip has not seen must support it too.
		Upgraded: func() bool {
			return orchestrator.AllKnow(consensus.NewestRules(), n.consensus.State(), n.gossip.Members(), false)
		},
		Dial: func(ctx context.Context, id topology.NodeID) (net.Conn, error) {
			return n.mux.Open(ctx, id, n.peerAddr(id), mux.KindAnswers)
		},
		// Beat exchanges heartbeats with a peer to detect its death. BeatUnless pauses the heartbeats while this node is idle,
		// which means that it holds no records. idleEndedChan tells it when to resume them.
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
