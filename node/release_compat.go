package node

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/orchestrator"
	"weir/node/peers"
	"weir/stream"
	"weir/topology"
)

// During a rolling upgrade, a cluster mixes releases, and a node must not use features that its peers lack. The
// functions in this file find out which releases the peers run. Newer nodes announce the feature version that they
// support through gossip, in Member.Rules. The cluster's feature version, State.Rules, is raised once all of them
// support a newer one. orchestrator.AllKnow reports whether all nodes support a given feature version.
//
// The first release, 0.1.0, is harder to detect. It has the same protocol versions as 0.2.0, but encodes records
// differently and supports fewer commands. The version string in gossip does not help, because all releases before
// 0.4.0 call themselves 0.1.0. A node of the first release can be recognized only by probing it: its status report has
// no boot number.

const (
	// releaseProbeTimeout is how long a node may take to send its status report.
	releaseProbeTimeout = time.Second
	// releaseCacheTTL is how long the result of probing all nodes is reused, as long as the roster does not change.
	releaseCacheTTL = 10 * time.Second
)

// bootReport is the part of a status report that identifies the first release, in which Boot is absent.
type bootReport struct {
	Boot uint64 `json:"boot"`
}

// firstReleaseCache records which nodes of the roster ran the first release at a given epoch.
type firstReleaseCache struct {
	ids      []topology.NodeID
	epoch    uint64
	cachedAt time.Time
}

// firstReleaseCandidates returns those of ids that might run the first release, and so must be probed. A node is ruled
// out if its own feature version, or that of the cluster, is above 0. The function modifies ids in place.
func (n *Node) firstReleaseCandidates(ids ...topology.NodeID) []topology.NodeID {
	if n.consensus.State().Rules > 0 {
		return nil
	}
	isNewer := map[topology.NodeID]bool{n.self.ID: true}
	for _, m := range n.gossip.Members() {
		isNewer[m.ID] = isNewer[m.ID] || m.Rules > 0 && m.State == gossip.StateAlive
	}
	return slices.DeleteFunc(ids, func(id topology.NodeID) bool { return isNewer[id] })
}

// runsFirstRelease reports whether a node runs the first release. It probes the node if necessary.
func (n *Node) runsFirstRelease(ctx context.Context, id topology.NodeID) (bool, error) {
	if len(n.firstReleaseCandidates(id)) == 0 {
		return false, nil
	}
	// n.slack measures how overloaded this machine is, and the timeout is extended accordingly.
	ctx, cancel := n.peers.WithTimeout(ctx, id, releaseProbeTimeout+n.slack.extraWait())
	defer cancel()
	r, err := peers.AskOne[bootReport](ctx, n.peers, id, "status", struct{}{})
	if err != nil {
		return false, fmt.Errorf("find out its release: %w", err)
	}
	return r.Boot == 0, nil
}

// isOlderThanV040 reports whether, according to gossip, a node runs a release before 0.4.0.
func (n *Node) isOlderThanV040(id topology.NodeID) bool {
	return slices.ContainsFunc(n.gossip.Members(), func(m gossip.Member) bool { return m.ID == id && m.Version == "0.1.0" })
}

// nodeWithoutFileRefs returns a live node of a release before 0.6.0, or "".
func (n *Node) nodeWithoutFileRefs() topology.NodeID {
	for _, m := range n.gossip.Members() {
		isOlder := m.Version == "0.1.0" || m.Version == "0.4.0" || m.Version == "0.5.0"
		if isOlder && m.State == gossip.StateAlive {
			return m.ID
		}
	}
	return ""
}

// allSupportV040 reports whether the roster, the voters and all live members support RulesQueue, the feature version
// of release 0.4.0. skipUnseen ignores nodes that gossip has not seen.
func (n *Node) allSupportV040(s *state.State, skipUnseen bool) bool {
	return s.Rules >= state.RulesQueue || orchestrator.AllKnow(state.RulesQueue, s, n.gossip.Members(), skipUnseen)
}

// allSupportCacheFeatures reports whether the roster, the voters and all live members support the feature version
// RulesCache. Nodes that gossip has not seen are not skipped.
func (n *Node) allSupportCacheFeatures(s *state.State) bool {
	return orchestrator.AllKnow(consensus.RulesCache, s, n.gossip.Members(), false)
}

// newFirstReleaseFinder returns a function that lists the nodes of a roster that respond and run the first release.
// The function caches its result for releaseCacheTTL.
func (n *Node) newFirstReleaseFinder() func(context.Context, *state.State) []topology.NodeID {
	var cache atomic.Pointer[firstReleaseCache]
	return func(ctx context.Context, s *state.State) []topology.NodeID {
		if f := cache.Load(); f != nil && f.epoch == s.Epoch && time.Since(f.cachedAt) < releaseCacheTTL {
			return f.ids
		}
		var all []topology.NodeID
		for _, node := range s.Roster {
			all = append(all, node.ID)
		}
		all = n.firstReleaseCandidates(all...)
		reports, _ := peers.AskAll[bootReport](ctx, n.peers, all, "status", struct{}{}, releaseProbeTimeout+n.slack.extraWait())
		ids := slices.DeleteFunc(all, func(id topology.NodeID) bool { r, ok := reports[id]; return !ok || r.Boot > 0 })
		if ctx.Err() == nil {
			cache.Store(&firstReleaseCache{ids, s.Epoch, time.Now()})
		}
		return ids
	}
}

// gossipPollInterval is how often a node checks whether gossip has reported the releases of all other nodes.
const gossipPollInterval = 50 * time.Millisecond

// waitForFeatureSupport blocks until all nodes are known to support the features of p, so that p may be added to the
// Raft log. It returns an error if p uses a feature, such as a schedule, that an older node would silently ignore.
func (n *Node) waitForFeatureSupport(ctx context.Context, p topology.Pipeline) error {
	// NewFeature names a feature of p that requires release 0.4.0, or is "" if p uses none.
	for waitingSince := time.Now(); orchestrator.NewFeature(p) != ""; {
		s, members := n.consensus.State(), n.gossip.Members()
		self, _ := s.Node(n.self.ID)
		_, exists := s.Pipeline(p.Name)
		switch err := orchestrator.CheckRelease(p, s, members); {
		// The roster does not list this incarnation yet, so s may be the state saved on disk, which can lack nodes.
		case self.Boot != n.self.Boot:
			waitingSince = time.Now()
		case err == nil || exists: // If the log already has the pipeline, nothing will be added.
			return nil
		// Fail only for a node that is known to be too old. The argument true makes AllKnow ignore the nodes that gossip has not
		// seen yet, so for those the loop keeps waiting.
		case !orchestrator.AllKnow(state.RulesQueue, s, members, true) && time.Since(waitingSince) > releaseProbeTimeout:
			return &stream.ConfigError{Err: err}
		}
		if err := wait.Sleep(ctx, gossipPollInterval); err != nil {
			return err
		}
	}
	return nil
}
