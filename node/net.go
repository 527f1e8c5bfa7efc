package node

import (
	"context"
	"maps"
	"net"
	"slices"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/jobs/admit"
	"weir/internal/state"
	"weir/node/peers"
	"weir/stream/mux"
	"weir/topology"
)

// gossipNet is the mux as gossip uses it, consensusNet the mux as consensus does.
type (
	gossipNet    struct{ *mux.Mux }
	consensusNet struct{ n *Node }
)

func (g gossipNet) Open(ctx context.Context, id topology.NodeID, addr string) (net.Conn, error) {
	return g.Mux.Open(ctx, id, addr, mux.KindGossip)
}

func (c consensusNet) Open(ctx context.Context, id topology.NodeID, addr string, s consensus.Stream) (net.Conn, error) {
	kinds := map[consensus.Stream]mux.Kind{
		consensus.StreamRaft: mux.KindRaft, consensus.StreamWatch: mux.KindWatch, consensus.StreamPropose: mux.KindPropose,
	}
	if id != "" {
		addr = c.n.addrOf(id)
	}
	return c.n.mux.Open(ctx, id, addr, kinds[s])
}

// addrOf is the address of a node: from gossip while the node is alive, else from the log, else the last one that gossip
// saw. "": it is not known.
func (n *Node) addrOf(id topology.NodeID) string {
	members := n.gossip.Members()
	i := slices.IndexFunc(members, func(m gossip.Member) bool { return m.ID == id })
	if i >= 0 && members[i].State == gossip.StateAlive {
		return members[i].Addr
	}
	if known, ok := n.consensus.State().Node(id); ok || i < 0 {
		return known.Addr
	}
	return members[i].Addr
}

// withLog returns the nodes that are alive and have a log.
func (n *Node) withLog() (ids []topology.NodeID) {
	for _, m := range n.gossip.Members() {
		if m.State == gossip.StateAlive && m.LogID != 0 && !n.ignoresLogOf(m) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// handle gives each kind of packet and stream to its room.
func (n *Node) handle() {
	n.mux.HandlePacket(n.gossip.HandlePacket)
	n.mux.Handle(mux.KindGossip, func(_ context.Context, _ mux.Peer, c net.Conn) { n.gossip.HandleStream(c) })
	n.mux.Handle(mux.KindRaft, onlyID(n.consensus.HandleRaft))
	n.mux.Handle(mux.KindWatch, onlyID(n.consensus.HandleWatch))
	n.mux.Handle(mux.KindPropose, onlyID(n.consensus.HandlePropose))
	answers := n.Answers()
	maps.Copy(answers, n.processors.Answers())
	maps.Copy(answers, n.rotator.PeerHandlers())
	answers[callHalt] = peers.Once(n.runner.Halt)
	answers[callLoads] = peers.Once(n.runner.AnswerLoads)
	answers[callLastBoot] = peers.Once(n.answerLastBoot)
	answers[callFlow] = peers.Once(n.runner.AnswerFlow)
	answers["ship/variables"] = peers.Once(n.shipping.answerVariables)
	answers["ship/warnings"] = n.shipping.warnings.answer(n.self.ID)
	answers["ship/keep"] = peers.Once(n.shipping.answerKeep)
	n.mux.Handle(mux.KindShip, func(ctx context.Context, _ mux.Peer, c net.Conn) { n.shipping.store.Handle(ctx, c) })
	n.mux.Handle(mux.KindReplica, func(ctx context.Context, _ mux.Peer, c net.Conn) { n.stores.Serve(ctx, c) })
	n.mux.Handle(mux.KindCall, n.peers.Handle(answers))
	n.mux.Handle(mux.KindLink, n.runner.HandleLink)
}

// onlyID adapts a handler that needs only the id of a peer.
func onlyID(h func(context.Context, topology.NodeID, net.Conn)) func(context.Context, mux.Peer, net.Conn) {
	return func(ctx context.Context, p mux.Peer, c net.Conn) { h(ctx, p.ID, c) }
}

const (
	// leaderSilent is how long a leader must be silent before voters may replace it.
	leaderSilent = 300 * time.Millisecond
	// deposedFor is how long after an election the last leader stays in doubt. Heartbeats decide by themselves within that time.
	deposedFor = time.Second
)

// doubts reports whether a peer is a leader that has gone silent or was just replaced, while jobs wait. Its links then end with the
// election. Otherwise the jobs that are due would go to it, and fill the tap's window.
func (n *Node) doubts(id topology.NodeID) bool {
	s := n.consensus.State()
	if !slices.ContainsFunc(s.Pipelines, func(p consensus.Pipeline) bool { return p.Jobs != nil && p.Jobs.Backlog.Len() > 0 }) {
		return false
	}
	if s.Leader == id {
		return n.consensus.Age() > leaderSilent
	}
	last := len(s.Recent) - 1
	return last > 0 && s.Recent[last-1].Leader == id && time.Since(time.UnixMilli(s.Recent[last].CommittedMS)) < deposedFor
}

// callLoads is how a tap of jobs asks a node what its roles could start.
const callLoads = "jobs/loads"

func (n *Node) askLoads(ctx context.Context, nodes []topology.NodeID, pipeline string, wait time.Duration) map[topology.NodeID][]admit.Load {
	loads, _ := peers.AskAll[[]admit.Load](ctx, n.peers, nodes, callLoads, pipeline, wait) // a silent node starts nothing
	return loads
}

// callFlow is how a window asks a node how far its taps have read.
const callFlow = "windows/flow"

func (n *Node) askFlow(ctx context.Context, others []topology.NodeID, pipeline string, wait time.Duration) map[topology.NodeID]state.Flow {
	flows, _ := peers.AskAll[state.Flow](ctx, n.peers, others, callFlow, pipeline, wait) // The partitions of a silent node become idle.
	flows[n.self.ID], _ = n.runner.AnswerFlow(ctx, pipeline)                             // It never fails.
	return flows
}
