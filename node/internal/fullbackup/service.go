// Package fullbackup saves and restores everything that only a cluster has: its replicated state, shards, response
// cache, dead letters, shipped files, and the files that taps and sinks keep on their nodes.
//
// The node that receives the request is the coordinator. It opens one stream to each node, the participants, and saves
// the cluster in parts: each pipeline with shards, and then all the rest. For each part:
//
//  1. It has them hold the taps, and later the outputs of stateful roles, until no record is in flight (settle.go).
//     The last part holds nothing.
//  2. It reads the leader's state, has each node copy the files of its taps and sinks (node_files.go), and has the owner of
//     each shard take a snapshot, which copies nothing.
//  3. It releases the holds. After the last part, it streams the snapshots into the file.
//
// The invariant is that each snapshot contains exactly the records before the saved checkpoints. Holds and snapshots
// end with their stream, so nothing remains of a backup whose client or coordinator has died. See also DESIGN.md.
package fullbackup

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/connector"
	"weir/internal/dead"
	"weir/internal/ship"
	"weir/internal/state/shardhost"
	"weir/node/api"
	"weir/node/internal/letters"
	"weir/node/internal/runner"
	"weir/stream/datapath"
	"weir/topology"
)

// Config holds the parts of a node that a Service uses.
type Config struct {
	Self        topology.NodeID
	DataDir     string // "" if the node has none
	TableDir    string // the data directory that has the tables of files
	NodeDirs    []connector.NodeDir
	ClusterName func() string
	Consensus   *consensus.Consensus
	Members     func() []gossip.Member
	Runner      *runner.Runner
	Shards      *shardhost.Host
	Letters     *letters.Letters
	DeadStore   *dead.Store // nil without a data directory
	Bundles     *ship.Store
	Dial        func(context.Context, topology.NodeID) (net.Conn, error) // opens a stream to a node's Service.Serve
	Hooks       *datapath.Hooks                                          // may be nil
	Log         *slog.Logger
}

// Service is a node's part in full backups and their restore. It is safe for concurrent use.
type Service struct {
	cfg         Config
	restoreSlot chan struct{} // a semaphore that admits one restore at a time
	fetchSlot   chan struct{} // the same for fetchRestoredFiles
}

// New returns the Service of a node.
func New(cfg Config) *Service {
	s := &Service{cfg, make(chan struct{}, 1), make(chan struct{}, 1)}
	cfg.Runner.BeforeConnectorStarts(s.fetchRestoredFiles)
	return s
}

// RegisterRoutes adds the HTTP routes for a full backup and its restore.
func (s *Service) RegisterRoutes(t *api.Table) {
	type restoreRequest struct{ api.Feed }
	api.AddFullBackup(t, s.backUp)
	api.AddStream(t, api.RightAdmin, "POST /v1/cluster/restore/full", "Create a cluster from a full backup",
		func(ctx context.Context, in *restoreRequest, send func(...api.Restored) error) error {
			defer context.AfterFunc(ctx, in.Stop)()
			return s.restoreUpload(ctx, in, send)
		})
}

// liveMembers returns the nodes that gossip considers alive.
func (s *Service) liveMembers() []gossip.Member {
	return slices.DeleteFunc(slices.Clone(s.cfg.Members()), func(m gossip.Member) bool { return m.State != gossip.StateAlive })
}

// shardName returns the name of a shard's section.
func shardName(pipeline string, sh state.Shard) string {
	return fmt.Sprintf("%s/%s/%d", pipeline, sh.Role, sh.Number)
}

// describeShard returns what messages call the content of a shard.
func describeShard(pipeline string, sh state.Shard) string {
	if pipeline == state.ResponseCacheName {
		return "the responses that remember has stored"
	}
	return "the state of role " + pipeline + "/" + sh.Role
}
