package node

import (
	"context"
	"maps"
	"net"
	"slices"
	"time"

	"weir/consensus"
	clusterstate "weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/internal/jobs/admit"
	"weir/internal/state"
	"weir/node/internal/peers"
	"weir/stream/mux"
	"weir/topology"
)

// All traffic between nodes shares one UDP port. A multiplexer, mux.Mux, divides it into gossip packets and QUIC streams
// of several kinds. gossipTransport and consensusTransport adapt the mux to the network interfaces that the packages
// gossip and consensus expect.
type (
	gossipTransport    struct{ *mux.Mux }
	consensusTransport struct{ n *Node }
)

func (g gossipTransport) Open(ctx context.Context, id topology.NodeID, addr string) (net.Conn, error) {
	return g.Mux.Open(ctx, id, addr, mux.KindGossip)
}

func (c consensusTransport) Open(ctx context.Context, id topology.NodeID, addr string, s consensus.Stream) (net.Conn, error) {
	// Besides Raft's own RPCs, consensus has a stream on which an observer watches the log, and one that forwards proposals.
	kinds := map[consensus.Stream]mux.Kind{
		consensus.StreamRaft: mux.KindRaft, consensus.StreamWatch: mux.KindWatch, consensus.StreamPropose: mux.KindPropose,
	}
	if id != "" {
		addr = c.n.peerAddr(id)
	}
	return c.n.mux.Open(ctx, id, addr, kinds[s])
}

// RoundTrip lets the timeouts of consensus follow the distance.
func (c consensusTransport) RoundTrip(id topology.NodeID) time.Duration { return c.n.mux.RoundTrip(id) }

// dialer returns a function that opens a stream of the given kind to a node, at its best known address.
func (n *Node) dialer(kind mux.Kind) func(context.Context, topology.NodeID) (net.Conn, error) {
	return func(ctx context.Context, id topology.NodeID) (net.Conn, error) {
		return n.mux.Open(ctx, id, n.peerAddr(id), kind)
	}
}

// peerAddr returns the best known address of a node, or "" if there is none. It prefers the address in gossip while
// the node is alive, then the one in the roster, and then the last one that gossip saw.
func (n *Node) peerAddr(id topology.NodeID) string {
	members := n.gossip.Members()
	i := slices.IndexFunc(members, func(m gossip.Member) bool { return m.ID == id })
	if i >= 0 && members[i].State == gossip.StateAlive {
		return members[i].Addr
	}
	if entry, ok := n.consensus.State().Node(id); ok || i < 0 {
		return entry.Addr
	}
	return members[i].Addr
}

// membersWithRaftLog returns the live gossip members that have a Raft log, and so belong to a cluster. A node that is
// about to bootstrap a cluster leaves out ephemeral members, which may be left over from a cluster that no longer exists.
func (n *Node) membersWithRaftLog() (ids []topology.NodeID) {
	for _, m := range n.gossip.Members() {
		if m.State == gossip.StateAlive && m.LogID != 0 && !n.shouldIgnoreLogOf(m) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// announcedVoters returns the live gossip members of this node's cluster that claim to be voters.
func (n *Node) announcedVoters() (ids []topology.NodeID) {
	logID := n.consensus.State().LogID // A recovery keeps the ID.
	for _, m := range n.gossip.Members() {
		if m.State == gossip.StateAlive && m.LogID == logID && m.Voter {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// disconnectOldReleases closes the connections to each node that gossip finds to be too old, until ctx is done.
func (n *Node) disconnectOldReleases(ctx context.Context) {
	for wait.For(ctx, n.gossip.OldReleaseFound()) == nil {
		n.mux.DisconnectOldReleases()
	}
}

// registerHandlers routes each kind of incoming packet, stream and peer call to the component that serves it.
func (n *Node) registerHandlers() {
	n.mux.HandlePacket(n.gossip.HandlePacket)
	n.mux.Handle(mux.KindGossip, func(_ context.Context, _ mux.Peer, c net.Conn) { n.gossip.HandleStream(c) })
	n.mux.Handle(mux.KindRaft, withPeerID(n.consensus.HandleRaft))
	n.mux.Handle(mux.KindWatch, withPeerID(n.consensus.HandleWatch))
	n.mux.Handle(mux.KindPropose, withPeerID(n.consensus.HandlePropose))
	// Collect the RPC handlers by call name, starting with those for administration, for registered HTTP workers
	// (processors), and for rotating the cluster's secret. peers.Once adapts a function to a handler with a single response.
	handlers := n.PeerHandlers()
	maps.Copy(handlers, n.processors.PeerHandlers())
	maps.Copy(handlers, n.rotator.PeerHandlers())
	handlers[haltRPCName] = peers.Once(n.runner.Halt)
	handlers[jobCapacityCall] = peers.Once(n.runner.AnswerLoads)
	handlers[slackReportCall] = peers.Once(n.peerSlack.handleReport)
	handlers[networkReportCall] = peers.Once(n.handleNetworkReport)
	handlers[pathNoticeCall] = peers.Once(n.handlePathNotice)
	handlers[fileOutputsCall] = peers.Once(n.handleFileOutputs)
	handlers[lastBootCall] = peers.Once(n.handleLastBoot)
	handlers[tapProgressCall] = peers.Once(n.runner.AnswerFlow)
	handlers[tapInputCall] = peers.Once(n.runner.TapEnv.AnswerInput)
	handlers["ship/variables"] = peers.Once(n.shipping.handleVariables)
	handlers["ship/uv"] = peers.Once(n.shipping.handleUVRequest)
	handlers["ship/leftovers"] = peers.Once(n.shipping.handleLeftovers)
	handlers["ship/warnings"] = n.shipping.warnings.rpcHandler(n.self.ID)
	handlers["ship/keep"] = peers.Once(n.shipping.handlePinRequest)
	n.mux.Handle(mux.KindShip, func(ctx context.Context, _ mux.Peer, c net.Conn) { n.shipping.store.Handle(ctx, c) })
	n.mux.Handle(mux.KindReplica, func(ctx context.Context, _ mux.Peer, c net.Conn) { n.shards.Serve(ctx, c) })
	n.mux.Handle(mux.KindCall, n.peers.Handle(handlers))
	n.mux.Handle(mux.KindLink, n.runner.HandleLink)
}

// withPeerID adapts a stream handler that needs only the peer's ID.
func withPeerID(h func(context.Context, topology.NodeID, net.Conn)) func(context.Context, mux.Peer, net.Conn) {
	return func(ctx context.Context, p mux.Peer, c net.Conn) { h(ctx, p.ID, c) }
}

const (
	// leaderSilenceTimeout is how long a leader must be silent before the voters may replace it.
	leaderSilenceTimeout = 300 * time.Millisecond
	// deposedLeaderSuspectPeriod is how long after an election the previous leader is still suspected to have died. Within
	// that time, ordinary heartbeats settle whether it is alive.
	deposedLeaderSuspectPeriod = time.Second
)

// isSuspectLeader reports whether jobs are queued and the peer is a leader that has gone silent or was just replaced,
// and so has probably died. The mux declares such a peer dead after fewer missed heartbeats, so its links close at about
// the time of the election. If they stayed open, the job tap would go on sending queued jobs to the dead node. Those jobs
// could not finish, and would use up the tap's limit on unfinished jobs.
func (n *Node) isSuspectLeader(id topology.NodeID) bool {
	s := n.consensus.State()
	if !slices.ContainsFunc(s.Pipelines, func(p clusterstate.Pipeline) bool { return p.Jobs != nil && p.Jobs.Backlog.Len() > 0 }) {
		return false
	}
	if s.Leader == id {
		return n.consensus.Age() > leaderSilenceTimeout+n.mux.PathSlack(id) // Age is the time since the last contact with a leader
	}
	// Recent lists the latest elections, oldest first. Check whether id won the one before the last.
	last := len(s.Recent) - 1
	return last > 0 && s.Recent[last-1].Leader == id && time.Since(time.UnixMilli(s.Recent[last].CommittedMS)) < deposedLeaderSuspectPeriod
}

// jobCapacityCall is the name of the peer call with which a job tap finds out how many jobs a node's roles could start.
const jobCapacityCall = "jobs/loads"

// queryJobCapacity sends jobCapacityCall to nodes, and returns the responses that arrive within timeout.
func (n *Node) queryJobCapacity(ctx context.Context, nodes []topology.NodeID, pipeline string, timeout time.Duration) map[topology.NodeID][]admit.Load {
	loads, _ := peers.AskAll[[]admit.Load](ctx, n.peers, nodes, jobCapacityCall, pipeline, timeout) // an unresponsive node can start nothing
	return loads
}

// tapProgressCall is the name of the peer call with which a windowed aggregate finds out how far a node's taps have read.
const tapProgressCall = "windows/flow"

// queryTapProgress sends tapProgressCall to others, and returns the responses that arrive within timeout, along with this
// node's own. The aggregate treats the partitions of a node that does not respond as idle.
func (n *Node) queryTapProgress(ctx context.Context, others []topology.NodeID, pipeline string, timeout time.Duration) map[topology.NodeID]state.Flow {
	flows, _ := peers.AskAll[state.Flow](ctx, n.peers, others, tapProgressCall, pipeline, timeout)
	flows[n.self.ID], _ = n.runner.AnswerFlow(ctx, pipeline) // never fails
	return flows
}
