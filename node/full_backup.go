package node

import (
	"context"
	"net"
	"path/filepath"

	"weir/internal/connector/kinds"
	"weir/node/internal/fullbackup"
	"weir/stream/mux"
)

// newBackupService creates the component for full backups, and registers it for the streams of other nodes.
func (n *Node) newBackupService() *fullbackup.Service {
	tableDir := n.cfg.DataDir
	if n.cfg.AnswersDir != "" { // The nodes of a run share the table of files, which is beside their response cache.
		tableDir = filepath.Dir(n.cfg.AnswersDir)
	}
	service := fullbackup.New(fullbackup.Config{
		Self: n.self.ID, DataDir: n.cfg.DataDir, ClusterName: n.mux.ClusterID, Consensus: n.consensus, Members: n.gossip.Members,
		Runner: n.runner, Shards: n.shards, Letters: n.deadLetters, DeadStore: n.dir.deadLetters, Bundles: n.shipping.store, Log: n.log,
		NodeDirs: kinds.NodeDirs(), TableDir: tableDir, Hooks: n.cfg.Hooks.streamHooks(),
		Dial: n.dialer(mux.KindBackup),
	})
	n.mux.Handle(mux.KindBackup, func(ctx context.Context, _ mux.Peer, c net.Conn) { service.Serve(ctx, c) })
	return service
}
