package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/rto"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/node/internal/proposal"
	"weir/node/internal/report"
	"weir/topology"
)

const (
	// recoverTimeout is how long the new log may take to start, which needs a single-voter election.
	recoverTimeout = 5 * time.Second
	// stateFetchTimeout is how long a node may take to send its state over a slow connection.
	stateFetchTimeout = 5 * time.Second
)

// quorumRecovery revives a cluster that has permanently lost a majority of its voters, by starting a new Raft log with
// this node as the only voter:
//
//  1. Poll all nodes for their status reports, and verify that the quorum is really lost.
//  2. Verify that no other node is running a recovery.
//  3. Fetch the replicated state from the surviving voters, and from the node that has the newest.
//  4. Start the new log from those states.
type quorumRecovery struct {
	cfg       *Config
	pollNodes func(context.Context, *state.State) report.Survey
	// running is set during a recovery, so that a node runs only one at a time. It is set before step 1, and other nodes
	// see it in this node's status report.
	running atomic.Bool
}

// run implements [Admin.Recover]. As a confirmation, the user must give the cluster's name in req.Cluster. If that is
// empty, this is a dry run, which stops after the first step.
func (r *quorumRecovery) run(ctx context.Context, req api.Recover) (api.Recovery, error) {
	s := r.cfg.Consensus.State()
	if s.LogID == 0 { // the node has no Raft log
		return api.Recovery{}, api.Conflict.Errorf(proposal.NoClusterMessage)
	}
	out := api.Recovery{Cluster: r.cfg.ClusterName(), Node: string(r.cfg.Self.ID)}
	if req.Cluster != "" {
		if req.Cluster != out.Cluster {
			return out, api.Misplaced.Errorf("this is cluster %s, not %s: nothing is changed", out.Cluster, req.Cluster) // Misplaced is the error class of a request that was meant for another cluster
		}
		if r.running.Swap(true) {
			return out, errRecoveryRunning(r.cfg.Self.ID)
		}
		defer r.running.Store(false)
	}
	// The survey has each node's latest report (Last), and the set of nodes that have just responded (Answered).
	survey := r.pollNodes(ctx, s)
	if err := checkQuorumLost(s, survey); err != nil {
		return out, err
	}
	out.Nodes = describeNodes(s, survey)
	out.Notes = staleShardWarnings(s, survey)
	if req.Cluster == "" {
		return out, nil
	}
	for id := range survey.Answered {
		// Recovers is the other node's running flag. If two nodes start concurrently, at least one sees the other.
		if id != r.cfg.Self.ID && survey.Last[id].Recovers {
			return out, errRecoveryRunning(id)
		}
	}
	// StoreTime estimates how long it takes to write the job backlogs to disk. With large backlogs, the recovery may take
	// longer than any client waits, so it must continue after the client has gone. Each step still has its own timeout.
	if consensus.StoreTime(s) > 0 {
		ctx = context.WithoutCancel(ctx)
	}
	states, err := r.fetchStates(ctx, s, survey)
	if err != nil {
		return out, err
	}
	timeout := recoverTimeout
	for _, s := range states {
		timeout = max(timeout, recoverTimeout+consensus.StoreTime(s))
	}
	ctx, cancel := rto.WithTimeout(ctx, func() time.Duration { return timeout + r.cfg.Consensus.CommitSlack() })
	defer cancel()
	if err := r.cfg.Consensus.Recover(ctx, states...); err != nil {
		return out, fmt.Errorf("recover cluster %s: %w", out.Cluster, err)
	}
	r.cfg.Log.Warn("the cluster was recovered: a new log begins here", "cluster", out.Cluster, "voters", s.Voters, "answered", survey.Voters(s))
	out.Done = true
	return out, nil
}

func errRecoveryRunning(id topology.NodeID) error {
	return api.NotYet.Errorf("node %s is already recovering the cluster: see weir status", id)
}

// checkQuorumLost returns an error if the cluster has a quorum, or is about to regain one by itself.
func checkQuorumLost(s *state.State, survey report.Survey) error {
	for id := range survey.Answered {
		if survey.Last[id].Quorum {
			return api.Conflict.Errorf("the quorum is not lost: node %s has just heard from a leader", id)
		}
	}
	// survey.Voters lists the voters that have responded and still have their Raft state.
	if voters := survey.Voters(s); 2*len(voters) > len(s.Voters) {
		return api.Conflict.Errorf("the quorum is not lost: %d of %d voters respond (%s), and elect a leader within seconds",
			len(voters), len(s.Voters), strings.Join(voters, ", "))
	}
	return nil
}

// describeNodes describes all voters and roster nodes for the user. An api.Left says what remains of one node after the
// loss of the quorum. For a node that responds, it includes the time since the last contact with a leader, which shows
// how stale its state may be.
func describeNodes(s *state.State, survey report.Survey) (nodes []api.Left) {
	voters := survey.Voters(s)
	for _, id := range slices.Sorted(slices.Values(allNodes(s))) {
		node := api.Left{ID: string(id), Voter: s.IsVoter(id), Responded: survey.Answered[id], AgeMS: -1} // -1: no known contact
		if node.Responded {
			node.VoteLost = node.Voter && !slices.Contains(voters, string(id)) // it restarted without its Raft state
			if age := survey.Last[id].SinceLeaderContact; age >= 0 {
				node.AgeMS = age.Milliseconds()
			}
		}
		nodes = append(nodes, node)
	}
	return nodes
}

// staleShardWarnings returns a warning for each role that has a shard of which only one of the two replicas responds.
// That replica may be outdated. The cluster may have dropped it and let the other replica accept writes alone, and that
// decision may be in log entries that only the lost voters had.
func staleShardWarnings(s *state.State, survey report.Survey) (warnings []string) {
	for _, p := range s.Pipelines {
		for _, sh := range p.Shards {
			up, down := sh.Owner.Node, sh.Backup.Node
			if survey.Answered[down] {
				up, down = down, up
			}
			if down != "" && survey.Answered[up] && !survey.Answered[down] {
				warnings = append(warnings, fmt.Sprintf("pipeline %s: role %s has only the copy of its state on node %s, which lacks what node %s "+
					"may have stored without a copy: start that node first if you can", p.Name, sh.Role, up, down))
			}
		}
	}
	slices.Sort(warnings)
	return slices.Compact(warnings)
}

// fetchStates collects the states to recover from: this node's, those of the responding voters, and the newest that any
// node has.
func (r *quorumRecovery) fetchStates(ctx context.Context, s *state.State, survey report.Survey) ([]*state.State, error) {
	// Newest returns this node's state with all entries of its log applied, even those not known to be committed.
	own, err := r.cfg.Consensus.Newest()
	if err != nil {
		return nil, err
	}
	newest := r.cfg.Self.ID
	for id := range survey.Answered {
		if survey.Last[id].Index > survey.Last[newest].Index {
			newest = id
		}
	}
	states := []*state.State{own}
	for id := range survey.Answered {
		if id == r.cfg.Self.ID || id != newest && !s.IsVoter(id) {
			continue
		}
		rpcCtx, cancel := context.WithTimeout(ctx, stateFetchTimeout)
		state, err := peers.AskOne[*state.State](rpcCtx, r.cfg.Peers, id, "state", struct{}{})
		cancel()
		if err == nil && state == nil { // too large to send inline; see handleState
			state, err = r.cfg.Consensus.NewestOf(ctx, id)
		}
		if err != nil {
			return nil, api.NoAnswer.Errorf("node %s does not send its state: try again: %v", id, err)
		}
		states = append(states, state)
	}
	return states, nil
}

// handleState handles the "state" request of a recovering peer by sending this node's newest state. If the state has
// job backlogs, which can be very large, it sends null. The peer then downloads the state separately, with
// consensus.Consensus.NewestOf.
func (r *quorumRecovery) handleState(_ context.Context, _ json.RawMessage, send func(any) error) error {
	s := r.cfg.Consensus.State()
	if s.BacklogBytes() == 0 {
		var err error
		if s, err = r.cfg.Consensus.Newest(); err != nil {
			return err
		}
	}
	if s.BacklogBytes() > 0 {
		s = nil
	}
	return send(s)
}
