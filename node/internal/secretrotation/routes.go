package secretrotation

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/cluster/secretfile"
	"weir/node/api"
	"weir/node/internal/proposal"
	"weir/stream/mux"
)

// RegisterRoutes adds the HTTP routes with which an administrator starts a rotation of the cluster's secret and follows
// its progress.
//
// A rotation passes through phases, which the Raft log (r.cfg.Log) records: it first distributes the new secret to all
// nodes (PhaseSpread), and then discards the old one (PhaseDrop). The log never contains a secret. It refers to the old
// and the new one by name, and a secret's name is the cluster ID derived from it. Rotation.To is the name of the new secret.
func (r *Rotator) RegisterRoutes(t *api.Table) {
	// RightLook is read-only access, which needs no token.
	api.Add(t, api.RightLook, "GET /v1/cluster/rotation", "Show the progress of a rotation of the secret",
		func(ctx context.Context, _ *struct{}) (*api.Answer[api.Rotation], error) {
			return api.Reply(r.Status(ctx), nil)
		})
	api.Add(t, api.RightAdmin, "POST /v1/cluster/rotation", "Change the secret of the cluster",
		func(ctx context.Context, in *struct{ Body api.Rotate }) (*api.Answer[api.Rotation], error) {
			return api.Reply(r.Start(ctx, in.Body))
		})
}

// Status polls the live nodes, and reports the progress of the latest rotation. If the cluster cannot rotate its
// secret at all, the result's field Obstacle gives the reason.
func (r *Rotator) Status(ctx context.Context) api.Rotation {
	s := r.cfg.Log.State()
	rot, poll := s.Rotation, r.pollLiveNodes(ctx, s, nil)
	status := api.Rotation{Cluster: r.cfg.Mux.ClusterID(), Phase: cmp.Or(string(rot.Phase), "none"), To: rot.To}
	if rot.UnderWay() {
		status.Waiting = poll.blockers(s, rot) // the nodes that hold up the current phase
	}
	for _, id := range poll.live {
		// A node reports whether it forbids rotations (Fixed), the names of its secrets, and whether it has the newest secret
		// only in memory (Volatile).
		resp := poll.responses[id]
		if resp.Fixed {
			status.Obstacle = fmt.Sprintf("node %s belongs to weir run or weir up, which keep a secret of their own: "+
				"only a cluster of weir start can change its secret", id)
		}
		if slices.Contains(resp.Names, rot.To) {
			status.Nodes = append(status.Nodes, string(id))
		}
		if resp.Volatile {
			status.Volatile = append(status.Volatile, string(id))
		}
	}
	for _, m := range r.cfg.Gossip.Members() {
		if m.State == gossip.StateDead && !slices.Contains(poll.live, m.ID) && !s.HasLeft(m.ID, m.Boot) {
			status.Down = append(status.Down, string(m.ID))
		}
	}
	if s.LogID == 0 { // the node has no Raft log yet
		status.Obstacle = proposal.NoClusterMessage
	}
	return status
}

// Start starts a rotation to the requested secret, and returns before the rotation is complete. It may be called again
// with the same secret at any time. A different secret replaces one that is still being distributed.
func (r *Rotator) Start(ctx context.Context, req api.Rotate) (api.Rotation, error) {
	secrets := secretfile.Parse(req.Secret)
	if len(secrets) != 1 {
		return api.Rotation{}, api.Invalid.Errorf("the new secret must be 64 hex digits, as weir cluster secret prints them")
	}
	if obstacle := r.Status(ctx).Obstacle; obstacle != "" {
		return api.Rotation{}, api.Conflict.Errorf("%s", obstacle)
	}
	if err := r.proposeRotation(ctx, secrets[0]); err != nil {
		return api.Rotation{}, err
	}
	// reconcileSecrets brings this node's stored secrets in line with the log, and here adds the new one.
	if _, err := r.reconcileSecrets(secrets[0]); err != nil {
		return api.Rotation{}, err
	}
	s := r.cfg.Log.State()
	// Send the secret to the voters right away, so that the rotation survives the loss of this node.
	r.callNodes(ctx, append(slices.Clone(s.Voters), s.Leader), r.pendingSecret(s.Rotation))
	return r.Status(ctx), nil
}

// proposeRotation records the name of secret (the cluster ID derived from it, never the secret itself) in the Raft
// log. It does nothing if that rotation is already in progress, or if the secret is already in use.
func (r *Rotator) proposeRotation(ctx context.Context, secret []byte) error {
	rot := r.cfg.Log.State().Rotation
	secrets, err := r.reconcileSecrets(nil) // returns this node's secrets, with the one in use first
	if err != nil {
		return err
	}
	from, to := secretName(secrets[0]), secretName(secret)
	switch {
	case to == rot.To && rot.UnderWay(), to == from && !rot.UnderWay():
		return nil
	case rot.Phase == state.PhaseDrop: // nodes are still discarding the previous rotation's old secret
		return api.Unavailable.Errorf("the last change of the secret is not done yet: try again")
	case to == from:
		return api.Conflict.Errorf("the cluster is retiring that secret: choose a new one")
	case slices.Contains(rot.Retired, secretFingerprint(secret)):
		return api.Conflict.Errorf("the cluster has had that secret before: choose a new one")
	}
	// Begin returns the record for the first phase of the new rotation.
	next := rot.Begin(from, secretFingerprint(secrets[0]), to)
	// Reject the request if another rotation is still distributing its secret, and this node was started with only that
	// secret. The node then lacks the secret that the cluster still uses, from which the new rotation would have to start.
	if rot.Phase == state.PhaseSpread && from == rot.To {
		return api.Conflict.Errorf("this node has only the secret of the change that is under way: use another node")
	}
	return proposal.New(r.cfg.Log, r.cfg.Gossip).Propose(ctx, state.Rotate(next), func(s *state.State) bool {
		return s.Rotation.Step >= next.Step // Step grows with every phase of every rotation
	})
}

// secretFingerprint returns a one-way hash of a secret, which is distinct from its name. Rotation.Retired lists the
// fingerprints of the secrets that recent rotations have dropped, so that none of them is used again.
func secretFingerprint(secret []byte) string {
	fingerprint, _ := mux.RetiredMark(secret) // Key derivation fails only for an output of more than 8160 bytes.
	return fingerprint
}
