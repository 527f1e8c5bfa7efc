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
	"weir/internal/proposal"
	"weir/node/api"
	"weir/node/peers"
	"weir/node/report"
	"weir/topology"
)

const (
	// recoverWait is how long the new log may take: an election with one voter.
	recoverWait = 5 * time.Second
	// stateWait is how long a node may take to send its State over a slow line.
	stateWait = 5 * time.Second
)

// recovery starts a new log after the quorum is lost. A node runs one recovery at a time, and its report tells the others that it does.
type recovery struct {
	cfg     *Config
	survey  func(context.Context, *consensus.State) report.Survey
	running atomic.Bool
}

// run does the work of [Admin.Recover].
func (r *recovery) run(ctx context.Context, ask api.Recover) (api.Recovery, error) {
	s := r.cfg.Consensus.State()
	if s.LogID == 0 {
		return api.Recovery{}, api.Conflict.Errorf(proposal.NoClusterMessage)
	}
	out := api.Recovery{Cluster: r.cfg.cluster(), Node: string(r.cfg.Self.ID)}
	if ask.Cluster != "" {
		if ask.Cluster != out.Cluster {
			return out, api.Misplaced.Errorf("this is cluster %s, not %s: nothing is changed", out.Cluster, ask.Cluster)
		}
		if r.running.Swap(true) {
			return out, recoveredBy(r.cfg.Self.ID)
		}
		defer r.running.Store(false)
	}
	v := r.survey(ctx, s)
	if err := checkLost(s, v); err != nil {
		return out, err
	}
	out.Nodes = leftOver(s, v)
	out.Notes = loneCopies(s, v)
	if ask.Cluster == "" {
		return out, nil
	}
	for id := range v.Answered {
		if id != r.cfg.Self.ID && v.Last[id].Recovers { // if two begin at once, at least one sees the other
			return out, recoveredBy(id)
		}
	}
	if consensus.StoreTime(s) > 0 { // It may take longer than any client waits, and each step has its own limit.
		ctx = context.WithoutCancel(ctx)
	}
	states, err := r.statesOf(ctx, s, v)
	if err != nil {
		return out, err
	}
	limit := recoverWait
	for _, s := range states {
		limit = max(limit, recoverWait+consensus.StoreTime(s))
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := r.cfg.Consensus.Recover(ctx, states...); err != nil {
		return out, fmt.Errorf("recover cluster %s: %w", out.Cluster, err)
	}
	r.cfg.Log.Warn("the cluster was recovered: a new log begins here", "cluster", out.Cluster, "voters", s.Voters, "answered", v.Voters(s))
	out.Done = true
	return out, nil
}

func recoveredBy(id topology.NodeID) error {
	return api.NotYet.Errorf("node %s recovers the cluster at this moment: see weir status", id)
}

// checkLost returns an error if the cluster has a quorum, or will have one by itself.
func checkLost(s *consensus.State, v report.Survey) error {
	for id := range v.Answered {
		if v.Last[id].Quorum {
			return api.Conflict.Errorf("the quorum is not lost: node %s has just heard of a leader", id)
		}
	}
	if voters := v.Voters(s); 2*len(voters) > len(s.Voters) {
		return api.Conflict.Errorf("the quorum is not lost: %d of %d voters answer (%s), and elect a leader within seconds",
			len(voters), len(s.Voters), strings.Join(voters, ", "))
	}
	return nil
}

// leftOver lists all nodes and voters, with how old the log is on those that answer.
func leftOver(s *consensus.State, v report.Survey) (nodes []api.Left) {
	voters := v.Voters(s)
	for _, id := range slices.Sorted(slices.Values(allNodes(s))) {
		node := api.Left{ID: string(id), Voter: s.Votes(id), Answers: v.Answered[id], AgeMS: -1}
		if node.Answers {
			node.VoteLost = node.Voter && !slices.Contains(voters, string(id))
			if heard := v.Last[id].Heard; heard >= 0 {
				node.AgeMS = heard.Milliseconds()
			}
		}
		nodes = append(nodes, node)
	}
	return nodes
}

// loneCopies names the roles that would go on from one of two copies. Only the lost voters may know that it is outdated.
func loneCopies(s *consensus.State, v report.Survey) (notes []string) {
	for _, p := range s.Pipelines {
		for _, sh := range p.Shards {
			here, gone := sh.Owner.Node, sh.Backup.Node
			if v.Answered[gone] {
				here, gone = gone, here
			}
			if gone != "" && v.Answered[here] && !v.Answered[gone] {
				notes = append(notes, fmt.Sprintf("pipeline %s: role %s has only the copy of its state on node %s, which lacks what node %s "+
					"may have taken alone: start that node first if you can", p.Name, sh.Role, here, gone))
			}
		}
	}
	slices.Sort(notes)
	return slices.Compact(notes)
}

// statesOf gets the States for a recovery: those of the voters that answer, and the newest of any node.
func (r *recovery) statesOf(ctx context.Context, s *consensus.State, v report.Survey) ([]*consensus.State, error) {
	own, err := r.cfg.Consensus.Newest()
	if err != nil {
		return nil, err
	}
	newest := r.cfg.Self.ID
	for id := range v.Answered {
		if v.Last[id].Index > v.Last[newest].Index {
			newest = id
		}
	}
	states := []*consensus.State{own}
	for id := range v.Answered {
		if id == r.cfg.Self.ID || id != newest && !s.Votes(id) {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, stateWait)
		state, err := peers.AskOne[*consensus.State](asking, r.cfg.Peers, id, "state", struct{}{})
		cancel()
		if err == nil && state == nil {
			state, err = r.cfg.Consensus.NewestOf(ctx, id)
		}
		if err != nil {
			return nil, api.NoAnswer.Errorf("node %s does not send its state: try again: %v", id, err)
		}
		states = append(states, state)
	}
	return states, nil
}

// answerState sends the newest State of this node to a peer that recovers the cluster. For one with backlogs it sends null,
// and the peer asks Consensus.NewestOf.
func (r *recovery) answerState(_ context.Context, _ json.RawMessage, tell func(any) error) error {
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
	return tell(s)
}
