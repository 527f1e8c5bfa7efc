package node

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/orchestrator"
	"weir/node/peers"
	"weir/stream"
	"weir/topology"
)

// The first release, 0.1.0, has the same protocol versions as 0.2.0, but codes records in another way and knows fewer commands.
// Only its report tells it from 0.2.0: the report has no boot number. The version in gossip does not help, since all releases
// before 0.4.0 call themselves 0.1.0.

const (
	// releaseWait is how long a node may take to send its report.
	releaseWait = time.Second
	// releaseKept is how long the answers of all nodes are used, if the roster stays the same.
	releaseKept = 10 * time.Second
)

type bootReport struct {
	Boot uint64 `json:"boot"`
}

// firstNodes are the nodes of a roster that run the first release.
type firstNodes struct {
	ids   []topology.NodeID
	epoch uint64
	at    time.Time
}

// mayBeFirst returns those of the nodes that must be asked for their release.
func (n *Node) mayBeFirst(ids ...topology.NodeID) []topology.NodeID {
	if n.consensus.State().Rules > 0 {
		return nil
	}
	later := map[topology.NodeID]bool{n.self.ID: true}
	for _, m := range n.gossip.Members() {
		later[m.ID] = later[m.ID] || m.Rules > 0 && m.State == gossip.StateAlive
	}
	return slices.DeleteFunc(ids, func(id topology.NodeID) bool { return later[id] })
}

// runsFirst reports whether a node runs the first release.
func (n *Node) runsFirst(ctx context.Context, id topology.NodeID) (bool, error) {
	if len(n.mayBeFirst(id)) == 0 {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, releaseWait+n.slack.extra())
	defer cancel()
	r, err := peers.AskOne[bootReport](ctx, n.peers, id, "status", struct{}{})
	if err != nil {
		return false, fmt.Errorf("find out its release: %w", err)
	}
	return r.Boot == 0, nil
}

// runsOlder reports whether gossip says that a node runs a release before 0.4.0.
func (n *Node) runsOlder(id topology.NodeID) bool {
	return slices.ContainsFunc(n.gossip.Members(), func(m gossip.Member) bool { return m.ID == id && m.Version == "0.1.0" })
}

// upgraded reports whether the roster, the voters and all living members know the rules of release 0.4.0.
func (n *Node) upgraded(s *consensus.State, skipUnseen bool) bool {
	return s.Rules >= consensus.RulesQueue || orchestrator.AllKnow(consensus.RulesQueue, s, n.gossip.Members(), skipUnseen)
}

// knowNewestRules is the same for the rules of this release.
func (n *Node) knowNewestRules(s *consensus.State) bool {
	return orchestrator.AllKnow(consensus.NewestRules(), s, n.gossip.Members(), false)
}

// firstFinder returns a function that finds the nodes of a roster that answer and run the first release.
func (n *Node) firstFinder() func(context.Context, *consensus.State) []topology.NodeID {
	var last atomic.Pointer[firstNodes]
	return func(ctx context.Context, s *consensus.State) []topology.NodeID {
		if f := last.Load(); f != nil && f.epoch == s.Epoch && time.Since(f.at) < releaseKept {
			return f.ids
		}
		var all []topology.NodeID
		for _, node := range s.Roster {
			all = append(all, node.ID)
		}
		all = n.mayBeFirst(all...)
		reports, _ := peers.AskAll[bootReport](ctx, n.peers, all, "status", struct{}{}, releaseWait+n.slack.extra())
		ids := slices.DeleteFunc(all, func(id topology.NodeID) bool { r, ok := reports[id]; return !ok || r.Boot > 0 })
		if ctx.Err() == nil {
			last.Store(&firstNodes{ids, s.Epoch, time.Now()})
		}
		return ids
	}
}

// gossipLook is how often a node looks whether gossip has told the releases of all others.
const gossipLook = 50 * time.Millisecond

// awaitRelease returns when a pipeline may be proposed. It refuses what an older node would ignore, such as a schedule.
func (n *Node) awaitRelease(ctx context.Context, p topology.Pipeline) error {
	for since := time.Now(); orchestrator.NewFeature(p) != ""; {
		s, members := n.consensus.State(), n.gossip.Members()
		self, _ := s.Node(n.self.ID)
		_, exists := s.Pipeline(p.Name)
		switch err := orchestrator.CheckRelease(p, s, members); {
		case self.Boot != n.self.Boot: // A saved State may lack nodes.
			since = time.Now()
		case err == nil || exists:
			return nil
		case !orchestrator.AllKnow(consensus.RulesQueue, s, members, true) && time.Since(since) > releaseWait:
			return &stream.ConfigError{Err: err}
		}
		if err := wait.Sleep(ctx, gossipLook); err != nil {
			return err
		}
	}
	return nil
}
