package node

import (
	"context"
	"net"

	"weir/node/internal/fullbackup"
	"weir/stream/mux"
	"weir/topology"
)

// newBackupService creates the component for full backups, and registers it for the streams of other nodes.
func (n *Node) newBackupService() *fullbackup.Service {
	service := fullbackup.New(fullbackup.Config{
		Self: n.self.ID, DataDir: n.cfg.DataDir, ClusterName: n.mux.ClusterID, Consensus: n.consensus, Members: n.gossip.Members,
		Runner: n.runner, Shards: n.shards, Letters: n.deadLetters, DeadStore: n.dir.deadLetters, Bundles: n.shipping.store, Log: n.log,
		Dial: func(ctx context.Context, id topology.NodeID) (net.Conn, error) {
			return n.mux.Open(ctx, id, n.peerAddr(id), mux.KindBackup)
		},
	})
	n.mux.Handle(mux.KindBackup, func(ctx context.Context, _ mux.Peer, c net.Conn) { service.Serve(ctx, c) })
	return service
}
