package admin

// The input and the tables of a pipeline are visible only to the nodes that serve its taps and sinks. This file asks
// those nodes for the inspections that rerun.Decide needs.

import (
	"context"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/internal/connector"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/node/internal/peers"
	"weir/topology"
)

// inspectTimeout is how long a node may take to inspect a role. Input that it has not verified by then counts as
// possibly missing.
const inspectTimeout = 15 * time.Second

// inspectRequest is the "inspect" request to a peer.
type inspectRequest struct {
	Pipeline, Role string
	ProgressOwners []string // the roles whose claims describe the input of Role
}

// claims returns the claims that the request refers to.
func (req inspectRequest) claims(s *state.State) []state.Claim {
	p, _ := s.Pipeline(req.Pipeline)
	return slices.DeleteFunc(slices.Concat(p.Retired.Claims, p.Claims), func(c state.Claim) bool { return !slices.Contains(req.ProgressOwners, c.Role) })
}

// isVisibleTo reports whether a node sees the input of a claim. A local partition is named NODE:PARTITION.
func isVisibleTo(node topology.NodeID, c state.Claim) bool {
	return c.Shared || c.Holder == node || strings.HasPrefix(c.Partition, string(node)+":")
}

// inspectRoles returns Facts.Inspections, and the nodes that have not contributed to them.
func (a *Admin) inspectRoles(ctx context.Context, s *state.State, facts rerun.Facts) (_ map[string]connector.Inspection, silent []topology.NodeID) {
	inspections := make(map[string]connector.Inspection)
	_, hasProgress := s.Pipeline(facts.New.Pipeline)
	for name, r := range facts.New.Roles {
		if r.Kind != plan.KindTap && r.Kind != plan.KindSink {
			continue
		}
		req := inspectRequest{facts.New.Pipeline, name, facts.ProgressOwners(name)}
		var ids []topology.NodeID
		for _, n := range s.Roster {
			if n.Serves(req.Pipeline, name) && !slices.Contains(silent, n.ID) {
				ids = append(ids, n.ID)
			}
		}
		byNode, _ := peers.AskAll[connector.Inspection](ctx, a.cfg.Peers, ids, "inspect", req, inspectTimeout+resetCheckTimeout)
		merged, unchecked := connector.Inspection{Verified: hasProgress}, req.claims(s)
		for _, id := range ids {
			result, responded := byNode[id]
			if !responded {
				silent = append(silent, id)
			}
			merged = merged.Merge(result)
			unchecked = slices.DeleteFunc(unchecked, func(c state.Claim) bool { return isVisibleTo(id, c) })
		}
		merged.Verified = merged.Verified && len(unchecked) == 0
		if !facts.FromStart { // A running tap reads the replaced files whether or not an edit is applied.
			merged.Reread = nil
		}
		inspections[name] = merged
	}
	return inspections, silent
}

// handleInspect handles a peer's "inspect" request.
func (a *Admin) handleInspect(ctx context.Context, req inspectRequest) (connector.Inspection, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	claims := slices.DeleteFunc(req.claims(a.cfg.Consensus.State()), func(c state.Claim) bool { return !isVisibleTo(a.cfg.Runner.Self.ID, c) })
	for _, r := range a.cfg.Runner.Roles {
		if (r.Name == req.Role || r.Name == req.Pipeline+"/"+req.Role) && r.Inspect != nil {
			return r.Inspect(ctx, claims), nil
		}
	}
	return connector.Inspection{}, nil
}
