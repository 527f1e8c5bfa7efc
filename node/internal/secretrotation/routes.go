package secretrotation

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/proposal"
	"weir/internal/secretfile"
	"weir/node/api"
	"weir/stream/mux"
)

// RegisterRoutes adds what people may ask about the secret to the table.
func (r *Rotator) RegisterRoutes(t *api.Table) {
	api.Add(t, api.RightLook, "GET /v1/cluster/rotation", "Show the progress of a rotation of the secret",
		func(ctx context.Context, _ *struct{}) (*api.Answer[api.Rotation], error) {
			return api.Reply(r.Status(ctx), nil)
		})
	api.Add(t, api.RightAdmin, "POST /v1/cluster/rotation", "Change the secret of the cluster",
		func(ctx context.Context, in *struct{ Body api.Rotate }) (*api.Answer[api.Rotation], error) {
			return api.Reply(r.Start(ctx, in.Body))
		})
}

// Status asks the living nodes how far the last rotation is.
func (r *Rotator) Status(ctx context.Context) api.Rotation {
	s := r.cfg.Log.State()
	now, v := s.Rotation, r.survey(ctx, s, nil)
	out := api.Rotation{Cluster: r.cfg.Mux.ClusterID(), Phase: cmp.Or(string(now.Phase), "none"), To: now.To}
	if now.UnderWay() {
		out.Waiting = v.waiting(s, now)
	}
	for _, id := range v.living {
		c := v.answers[id]
		if c.Fixed {
			out.Obstacle = fmt.Sprintf("node %s belongs to weir run or weir up, which keep a secret of their own: "+
				"only a cluster of weir start can change its secret", id)
		}
		if slices.Contains(c.Names, now.To) {
			out.Nodes = append(out.Nodes, string(id))
		}
		if c.Volatile {
			out.Volatile = append(out.Volatile, string(id))
		}
	}
	for _, m := range r.cfg.Gossip.Members() {
		if m.State == gossip.StateDead && !slices.Contains(v.living, m.ID) && !s.HasLeft(m.ID, m.Boot) {
			out.Down = append(out.Down, string(m.ID))
		}
	}
	if s.LogID == 0 {
		out.Obstacle = proposal.NoClusterMessage
	} else if s.Rules < 1 {
		out.Obstacle = "the cluster has nodes of an older release, which cannot change the secret: upgrade all nodes first"
	}
	return out
}

// Start has the cluster change to a secret, and returns before that is done. It may be called again with the same secret at any time.
// Another secret takes the place of one that is still spread.
func (r *Rotator) Start(ctx context.Context, ask api.Rotate) (api.Rotation, error) {
	asked := secretfile.Parse(ask.Secret)
	if len(asked) != 1 {
		return api.Rotation{}, api.Invalid.Errorf("the new secret must be 64 hex digits, as weir cluster secret prints them")
	}
	if obstacle := r.Status(ctx).Obstacle; obstacle != "" {
		return api.Rotation{}, api.Conflict.Errorf("%s", obstacle)
	}
	if err := r.propose(ctx, asked[0]); err != nil {
		return api.Rotation{}, err
	}
	if _, err := r.follow(asked[0]); err != nil {
		return api.Rotation{}, err
	}
	s := r.cfg.Log.State()
	r.ask(ctx, append(slices.Clone(s.Voters), s.Leader), r.secretOf(s.Rotation)) // so the rotation outlives this node
	return r.Status(ctx), nil
}

// propose puts the name of a secret into the log, unless it is there or in use.
func (r *Rotator) propose(ctx context.Context, secret []byte) error {
	now := r.cfg.Log.State().Rotation
	secrets, err := r.follow(nil)
	if err != nil {
		return err
	}
	from, to := nameOf(secrets[0]), nameOf(secret)
	switch {
	case to == now.To && now.UnderWay(), to == from && !now.UnderWay():
		return nil
	case now.Phase == state.PhaseDrop:
		return api.Unavailable.Errorf("the last change of the secret is not done yet: try again")
	case to == from:
		return api.Conflict.Errorf("that is the secret which the cluster is giving up: choose a new one")
	case slices.Contains(now.Retired, markOf(secret)):
		return api.Conflict.Errorf("the cluster has had that secret before: choose a new one")
	}
	next := now.Begin(from, markOf(secrets[0]), to)
	if now.Phase == state.PhaseSpread && from == now.To { // this node was started with the secret that is replaced
		return api.Conflict.Errorf("this node has only the secret of the change that is under way: ask another node")
	}
	return proposal.New(r.cfg.Log, r.cfg.Gossip).Propose(ctx, state.Rotate(next), func(s *consensus.State) bool {
		return s.Rotation.Step >= next.Step
	})
}

func markOf(secret []byte) string {
	mark, _ := mux.RetiredMark(secret) // see nameOf
	return mark
}
