package node

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/api"
	"weir/node/internal/netpaths"
	"weir/node/internal/peers"
	"weir/stream/mux"
	"weir/topology"
)

// The mux chooses the path to each peer. This file gives it the cluster's members, and passes its findings on: to the
// voters, to the runner, and to `weir status network`.

const (
	// networkReportCall requests a netpaths.Report, and pathNoticeCall carries a netpaths.Notice.
	networkReportCall = "network"
	pathNoticeCall    = "network/indirect"
	// pathCheckInterval is how often a node reviews its routes and its own address.
	pathCheckInterval = 2 * time.Second
	// minIndirectAge is how long a path must have been indirect before it may move a vote. A direct dial has timed out by then.
	minIndirectAge = 3 * time.Second
	// pathProbeTimeout is how long a network report waits for a path that is not in use. It allows for a search.
	pathProbeTimeout = 1500 * time.Millisecond
)

// tunnelPeerPollInterval is how often a node checks whether the peer of a tunnel has connected. It is short beside the
// seconds that an eviction takes.
const tunnelPeerPollInterval = 250 * time.Millisecond

// ServeTunnel exchanges packets with peer over stream, such as an ssh session, whenever UDP does not connect the two
// nodes. The peer must do the same with the other end. If Config.Join lists the peer, seedAddr is that entry.
// ServeTunnel closes the stream and returns when it fails or ctx is done.
func (n *Node) ServeTunnel(ctx context.Context, peer topology.NodeID, seedAddr string, stream io.ReadWriteCloser) {
	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	heartbeats.Go(func() { n.watchDirectPath(ctx, peer) })
	n.mux.ServeTunnel(ctx, peer, seedAddr, stream)
}

// watchDirectPath exchanges heartbeats with a connected peer until ctx is done. If UDP stops working, missed heartbeats close
// the connections, and the next dial takes the tunnel. QUIC's idle timeout would come only after the peer's eviction.
func (n *Node) watchDirectPath(ctx context.Context, id topology.NodeID) {
	for wait.Sleep(ctx, tunnelPeerPollInterval) == nil {
		if slices.ContainsFunc(n.mux.Peers(), func(p mux.Peer) bool { return p.ID == id }) {
			_ = n.mux.Beat(ctx, id, n.peerAddr(id)) // Closing the connections is all that a failure requires.
		}
	}
}

// muxDirectory implements mux.Directory.
type muxDirectory struct{ n *Node }

func (d muxDirectory) Addr(id topology.NodeID) string { return d.n.peerAddr(id) }
func (d muxDirectory) Leader() topology.NodeID        { return d.n.consensus.State().Leader }

func (d muxDirectory) Relays(peer topology.NodeID) (voters, others []topology.NodeID) {
	s := d.n.consensus.State()
	_, inRoster := s.Node(peer)
	for _, m := range d.n.gossip.Members() {
		switch isAlive := m.State == gossip.StateAlive; {
		case m.ID == peer && !isAlive && !inRoster:
			return nil, nil
		case isAlive && !s.IsVoter(m.ID):
			others = append(others, m.ID)
		}
	}
	return s.Voters, others
}

// watchPaths acts on paths that are not direct, and on a change of this machine's address, until ctx is done.
func (n *Node) watchPaths(ctx context.Context) {
	hadIndirect := false
	for wait.Sleep(ctx, n.gossip.UntilTick(pathCheckInterval)) == nil {
		n.checkOwnAddress(ctx)
		notice := netpaths.Notice{Node: n.self.ID}
		routes := n.mux.Routes()
		for _, m := range n.gossip.Members() {
			if m.State == gossip.StateAlive && routes[m.ID].Age >= minIndirectAge {
				notice.Indirect = append(notice.Indirect, m.ID)
			}
		}
		if slices.ContainsFunc(notice.Indirect, func(id topology.NodeID) bool { return routes[id].Missing }) {
			n.runner.ReviewPaths()
		}
		if hadIndirect || len(notice.Indirect) > 0 {
			peers.AskAll[struct{}](ctx, n.peers, n.consensus.State().Voters, pathNoticeCall, notice, pathCheckInterval/2)
		}
		hadIndirect = len(notice.Indirect) > 0
	}
}

func (n *Node) handlePathNotice(_ context.Context, notice netpaths.Notice) (struct{}, error) {
	n.pathNotices.Store(notice, time.Now())
	return struct{}{}, nil
}

// handleNetworkReport serves networkReportCall. It first tries the paths that are needed, but not in use.
func (n *Node) handleNetworkReport(ctx context.Context, _ struct{}) (netpaths.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, pathProbeTimeout+n.slack.extraWait())
	defer cancel()
	needed, known := netpaths.NeededPeers(n.consensus.State(), n.self.ID), n.mux.Routes()
	var probes sync.WaitGroup
	for id := range needed {
		if _, ok := known[id]; !ok {
			probes.Go(func() { _ = n.consensus.Probe(ctx, id) }) // The routes show the result.
		}
	}
	probes.Wait()
	r := netpaths.Report{Addr: *n.currentAddr.Load(), Routes: n.mux.Routes()}
	for id := range needed {
		if _, ok := r.Routes[id]; !ok {
			r.Routes[id] = mux.Route{Missing: true}
		}
	}
	r.Forwarded, r.Dropped = n.mux.Relayed()
	return r, nil
}

// Network asks all nodes for their paths, and returns what `weir status network` shows.
func (n *Node) Network(ctx context.Context) (api.Network, error) {
	timeout := 2 * (pathProbeTimeout + n.slack.extraWait())
	reports, _ := peers.AskAll[netpaths.Report](ctx, n.peers, n.peers.Roster(), networkReportCall, struct{}{}, timeout)
	return netpaths.Summarize(n.consensus.State(), reports), ctx.Err()
}
