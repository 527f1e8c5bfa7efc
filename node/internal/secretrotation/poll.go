package secretrotation

import (
	"context"
	"fmt"
	"slices"

	"weir/consensus/state"
	"weir/gossip"
	"weir/node/internal/peers"
	"weir/topology"
)

// confirmRequest is the argument of the RPC with which the leader asks a node to confirm its progress in a rotation,
// that is, in replacing the cluster's secret. The constant confirmCall is the name of that RPC.
//
// A rotation has two phases: in "spread" all nodes store the new secret, and in "drop" they stop accepting the old one.
// The leader polls all live nodes until each has completed the current phase. Secret, if set, delivers the new secret.
type confirmRequest struct {
	Secret []byte `json:"secret,omitempty"`
}

// confirmResponse reports one node's progress in a rotation.
type confirmResponse struct {
	Step     uint64   `json:"step"`               // how many phases have begun, according to the node's copy of the cluster state
	Names    []string `json:"names"`              // the node's secrets, each named by an ID that is derived from it
	Unproved int      `json:"unproved,omitempty"` // open connections that were made with a dropped secret, and whose peers have yet to prove the new one
	Volatile bool     `json:"volatile,omitempty"` // the node has its newest secret only in memory
	Fixed    bool     `json:"fixed,omitempty"`    // the node's secret cannot be rotated, because the command that started the node, such as weir up, manages it
	Trouble  string   `json:"trouble,omitempty"`  // the error that keeps the node from storing its secrets
}

// handleConfirm serves confirmCall. It stores the offered secret, if that is the one being distributed.
func (r *Rotator) handleConfirm(_ context.Context, req confirmRequest) (confirmResponse, error) {
	resp := confirmResponse{Step: r.cfg.Log.State().Rotation.Step, Fixed: r.cfg.Fixed}
	// reconcileSecrets stores and drops secrets as the current phase requires. It also saves its error in r.storeError,
	// which the response reports below.
	secrets, _ := r.reconcileSecrets(req.Secret)
	for _, secret := range secrets {
		resp.Names = append(resp.Names, secretName(secret))
	}
	resp.Unproved = r.cfg.Mux.Unproved()
	defer r.mu.Acquire()()
	resp.Volatile, resp.Trouble = !r.cfg.Store.isDurable(), r.storeError
	return resp, nil
}

// pollResult holds the responses of the live nodes. A node counts as live if it is in the roster or gossip sees it
// alive.
type pollResult struct {
	live      []topology.NodeID // sorted
	responses map[topology.NodeID]confirmResponse
}

// pollLiveNodes sends confirmCall to all live nodes, and offers them secret unless it is nil.
func (r *Rotator) pollLiveNodes(ctx context.Context, s *state.State, secret []byte) pollResult {
	ids := append(r.cfg.Peers.Roster(), r.cfg.Self)
	for _, m := range r.cfg.Gossip.Members() {
		if m.State == gossip.StateAlive && !s.HasLeft(m.ID, m.Boot) {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	return pollResult{ids, r.callNodes(ctx, ids, secret)}
}

// callNodes sends confirmCall to the given nodes, and returns the responses that arrive in time.
func (r *Rotator) callNodes(ctx context.Context, ids []topology.NodeID, secret []byte) map[topology.NodeID]confirmResponse {
	// Slack extends the timeout while this machine is overloaded.
	responses, _ := peers.AskAll[confirmResponse](ctx, r.cfg.Peers, ids, confirmCall, confirmRequest{secret}, responseTimeout+r.cfg.Slack())
	return responses
}

// blockers returns the reasons why the rotation cannot leave its current phase, with one sentence for each node. It
// is a pure function.
func (p pollResult) blockers(s *state.State, rot state.Rotation) (reasons []string) {
	votes := 0
	for _, id := range p.live {
		switch resp, ok := p.responses[id]; {
		case !ok:
			reasons = append(reasons, fmt.Sprintf("node %s does not respond", id))
		case resp.Trouble != "":
			reasons = append(reasons, fmt.Sprintf("node %s: %s", id, resp.Trouble))
		case rot.Phase == state.PhaseSpread && !slices.Contains(resp.Names, rot.To): // rot.To names the new secret
			reasons = append(reasons, fmt.Sprintf("node %s does not have the new secret yet", id))
		case rot.Phase == state.PhaseDrop && (resp.Step < rot.Step || len(resp.Names) > 1 || resp.Unproved > 0):
			reasons = append(reasons, fmt.Sprintf("node %s has not dropped the old secret yet", id))
		case s.IsVoter(id): // a voter that has completed the phase
			votes++
		}
	}
	// A node that is down may miss the new secret, and then cannot rejoin. That must not happen to so many voters that the
	// quorum is lost.
	if reasons == nil && votes <= len(s.Voters)/2 {
		reasons = []string{"a majority of the voters does not respond"}
	}
	return reasons
}
