package node

import (
	"cmp"
	"context"

	"weir/internal/state/cachestore"
	"weir/stream/mux"
	"weir/topology"
)

// newResponseCache creates this node's service for the cluster's response cache. The service stores the responses of
// roles that have the key "remember" in the pipeline file, and the output journals of slow roles, so that an expensive
// call is not repeated. Peers reach the service through streams of the kind mux.KindAnswers, whose handler is
// registered here too.
func (n *Node) newResponseCache() *cachestore.Service {
	s := cachestore.New(cachestore.Config{
		// AnswersDir is a cache directory that belongs to a single run, such as one of "weir run". If there is one, OfRun is
		// true, and the service keeps both responses and output journals there. Otherwise Dir is in the node's data directory
		// and holds only output journals, while the responses are in replicated shards.
		Self: n.self.ID, Dir: cmp.Or(n.cfg.AnswersDir, cachestore.DirPath(n.cfg.DataDir)), OfRun: n.cfg.AnswersDir != "", NoSync: n.dir.noSync,
		// Stores hosts the cache's replicated shards.
		ClusterLog: n.consensus, Stores: n.shards, Log: n.log,
		Dial: n.dialer(mux.KindAnswers),
		// Beat exchanges heartbeats with a peer to detect its death. None are needed while this node is idle, which means that
		// it holds no records. BeatUnless then pauses them, until the channel from idleEndedChan is closed.
		Beat: func(ctx context.Context, id topology.NodeID) error {
			return n.mux.BeatUnless(ctx, id, n.peerAddr(id), n.idle.idleEndedChan)
		},
	})
	n.mux.Handle(mux.KindAnswers, withPeerID(s.Serve))
	return s
}
