package secretrotation

import (
	"context"
	"fmt"
	"slices"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/node/peers"
	"weir/topology"
)

// confirmRequest is the argument of the RPC confirmCall, with which the leader asks a node for its progress in rotating
// the cluster's secret.
//
// A rotation has two phases: in "spread" all nodes store the new secret, and in "drop" they stop accepting the old one.
// The leader polls all live nodes until each has completed the current phase. Secret, if set, delivers the new secret.
type confirmRequest struct {
	Secret []byte `json:"secret,omitempty"`
}

// confirmResponse reports one node's progress in a rotation.
type confirmResponse struct {
	Step     uint64   `json:"step"`               // the phase counter in the node's cluster state; grows with each phase
	Names    []string `json:"names"`              // identifies the node's secrets, each by the cluster ID that derives from it
	Unproved int      `json:"unproved,omitempty"` // number of open connections that still rely on a dropped secret
	Volatile bool     `json:"volatile,omitempty"` // the node has its newest secret only in memory
	Fixed    bool     `json:"fixed,omitempty"`    // the node rejects rotations, because the command that started it, such as weir up, manages the secret
	Trouble  string   `json:"trouble,omitempty"`  // the error that keeps the node from storing its secrets
}

// handleConfirm serves confirmCall. It stores the offered secret, if that is the one being distributed.
func (r *Rotator) handleConfirm(_ context.Context, req confirmRequest) (confirmResponse, error) {
	c := confirmResponse{Step: r.cfg.Log.State().Rotation.Step, Fixed: r.cfg.Fixed}
	// reconcileSecrets stores and drops secrets as the current phase requires. Its error is kept in storeError, so that every
	// caller sees it.
	secrets, _ := r.reconcileSecrets(req.Secret)
	for _, secret := range secrets {
		c.Names = append(c.Names, secretName(secret))
	}
	c.Unproved = r.cfg.Mux.Unproved()
	r.mu.Lock()
	defer r.mu.Unlock()
	c.Volatile, c.Trouble = !r.cfg.Store.isDurable(), r.storeError
	return c, nil
}

// pollResult holds the responses of the live nodes. A node counts as live if it is in the roster or gossip sees it
// alive.
type pollResult struct {
	live      []topology.NodeID // sorted
	responses map[topology.NodeID]confirmResponse
}

// pollLiveNodes sends confirmCall to all live nodes, and offers them secret unless it is nil. Gossip members with
// feature version 0 are skipped, because they do not support rotation.
func (r *Rotator) pollLiveNodes(ctx context.Context, s *consensus.State, secret []byte) pollResult {
	ids := append(r.cfg.Peers.Roster(), r.cfg.Self)
	for _, m := range r.cfg.Gossip.Members() {
		if m.State == gossip.StateAlive && m.Rules >= 1 && !s.HasLeft(m.ID, m.Boot) { // Rules is the feature version.
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	return pollResult{ids, r.callNodes(ctx, ids, secret)}
}

// callNodes sends confirmCall to the given nodes, and returns the responses that arrive in time.
func (r *Rotator) callNodes(ctx context.Context, ids []topology.NodeID, secret []byte) map[topology.NodeID]confirmResponse {
	responses, _ := peers.AskAll[confirmResponse](ctx, r.cfg.Peers, ids, confirmCall, confirmRequest{secret}, responseTimeout+r.cfg.Slack()) // Slack is extra time under overload.
	return responses
}

// blockers returns the reasons why the rotation cannot leave its current phase, with one sentence for each node. It
// is a pure function.
func (p pollResult) blockers(s *consensus.State, rot state.Rotation) (reasons []string) {
	votes := 0
	for _, id := range p.live {
		switch c, ok := p.responses[id]; {
		case !ok:
			reasons = append(reasons, fmt.Sprintf("node %s does not answer", id))
		case c.Trouble != "":
			reasons = append(reasons, fmt.Sprintf("node %s: %s", id, c.Trouble))
		case rot.Phase == state.PhaseSpread && !slices.Contains(c.Names, rot.To): // rot.To names the new secret
			reasons = append(reasons, fmt.Sprintf("node %s does not have the new secret yet", id))
		case rot.Phase == state.PhaseDrop && (c.Step < rot.Step || len(c.Names) > 1 || c.Unproved > 0):
			reasons = append(reasons, fmt.Sprintf("node %s has not dropped the old secret yet", id))
		case s.Votes(id): // a voter that has completed the phase
			votes++
		}
	}
	if reasons == nil && votes <= len(s.Voters)/2 { // locking out the missing voters would cost the quorum
		reasons = []string{"a majority of the voters does not answer"}
	}
	return reasons
}
