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

// offer is the argument of callConfirm.
type offer struct {
	Secret []byte `json:"secret,omitempty"`
}

// confirmation says how far a node is.
type confirmation struct {
	Step     uint64   `json:"step"`               // of the Rotation in its State
	Names    []string `json:"names"`              // of its secrets
	Unproved int      `json:"unproved,omitempty"` // connections that rest on a dropped secret
	Volatile bool     `json:"volatile,omitempty"` // it has its newest secret only in memory
	Fixed    bool     `json:"fixed,omitempty"`    // see Config
	Trouble  string   `json:"trouble,omitempty"`  // why it cannot store its secrets
}

// confirm answers callConfirm.
func (r *Rotator) confirm(_ context.Context, in offer) (confirmation, error) {
	c := confirmation{Step: r.cfg.Log.State().Rotation.Step, Fixed: r.cfg.Fixed}
	secrets, _ := r.follow(in.Secret) // the error is in trouble, also for those who offer nothing
	for _, secret := range secrets {
		c.Names = append(c.Names, nameOf(secret))
	}
	c.Unproved = r.cfg.Mux.Unproved()
	r.mu.Lock()
	defer r.mu.Unlock()
	c.Volatile, c.Trouble = !r.cfg.Store.lasts(), r.trouble
	return c, nil
}

// survey is what the living nodes have answered. A node lives while the roster has it, or gossip sees it.
type survey struct {
	living  []topology.NodeID // sorted
	answers map[topology.NodeID]confirmation
}

// survey asks all living nodes, and offers them a secret unless that is nil.
func (r *Rotator) survey(ctx context.Context, s *consensus.State, secret []byte) survey {
	ids := append(r.cfg.Peers.Roster(), r.cfg.Self)
	for _, m := range r.cfg.Gossip.Members() {
		if m.State == gossip.StateAlive && m.Rules >= 1 && !s.HasLeft(m.ID, m.Boot) {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	return survey{ids, r.ask(ctx, ids, secret)}
}

func (r *Rotator) ask(ctx context.Context, ids []topology.NodeID, secret []byte) map[topology.NodeID]confirmation {
	answers, _ := peers.AskAll[confirmation](ctx, r.cfg.Peers, ids, callConfirm, offer{secret}, answerWait+r.cfg.Slack())
	return answers
}

// waiting says what keeps a rotation in its phase, in a sentence for each node. It is pure.
func (v survey) waiting(s *consensus.State, now state.Rotation) (why []string) {
	votes := 0
	for _, id := range v.living {
		switch c, answered := v.answers[id]; {
		case !answered:
			why = append(why, fmt.Sprintf("node %s does not answer", id))
		case c.Trouble != "":
			why = append(why, fmt.Sprintf("node %s: %s", id, c.Trouble))
		case now.Phase == state.PhaseSpread && !slices.Contains(c.Names, now.To):
			why = append(why, fmt.Sprintf("node %s does not have the new secret yet", id))
		case now.Phase == state.PhaseDrop && (c.Step < now.Step || len(c.Names) > 1 || c.Unproved > 0):
			why = append(why, fmt.Sprintf("node %s has not dropped the old secret yet", id))
		case s.Votes(id):
			votes++
		}
	}
	if why == nil && votes <= len(s.Voters)/2 { // locking the others out would cost the quorum
		why = []string{"a majority of the voters does not answer"}
	}
	return why
}
