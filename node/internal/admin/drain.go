package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/node/api"
	"weir/node/internal/membership"
	"weir/node/internal/names"
	"weir/node/internal/peers"
	"weir/node/internal/report"
	"weir/topology"
)

// Drain gracefully removes a node: the node finishes its records in flight, hands its dead letters to another node, and
// leaves the cluster. Drain returns as soon as the node has started to do so. The result warns about roles and dead
// letters that no other node can take over.
func (a *Admin) Drain(ctx context.Context, req api.Drain) (d api.Drained, _ error) {
	s := a.cfg.Consensus.State()
	id := a.resolveNode(req.Node)
	d.Node = string(id)
	peer, known := s.Node(id)
	if !known && id != a.cfg.Self.ID {
		return d, names.NoNode(s, d.Node) // an error that says that there is no such node
	}
	// Without a quorum, no other node can take over from the one that leaves, so check that it is not needed.
	if !req.Force && !a.cfg.Consensus.Quorum() {
		if err := a.checkSafeToDrain(ctx, s, id); err != nil {
			return d, err
		}
	}
	d.Notes = append(unservedRoleWarnings(s, peer), a.deadLetterWarnings(s, peer)...)
	if d.Self = id == a.cfg.Self.ID; d.Self {
		a.startDrain()
		return d, nil
	}
	if err := a.requestDrain(ctx, id); err != nil {
		return d, api.NoAnswer.Errorf("node %s does not respond: %v", id, err) // NoAnswer is the kind of API error for an unresponsive node.
	}
	return d, nil
}

// startDrain starts draining this node. If another node can take over the dead letters, the client expects them to be
// handed over, and must be told if that fails (see handleAwaitExit). If none can, Drain has already warned the client, and
// there is no failure to report.
func (a *Admin) startDrain() {
	if a.hasSuccessor(a.cfg.Consensus.State(), a.cfg.Self) {
		a.cfg.Letters.ExpectHeir() // makes it a failure if no successor accepts the dead letters
	}
	a.cfg.Leave()
}

// resolveNode converts a node name from a request to an ID. Both "" and "-" mean this node.
func (a *Admin) resolveNode(name string) topology.NodeID {
	if name == "" || name == "-" {
		return a.cfg.Self.ID
	}
	return topology.NodeID(name)
}

// checkSafeToDrain returns an error if node id is a responding voter, or the last responding node that serves some
// role. It is only called while there is no quorum, when neither a vote nor a role can be moved to another node.
func (a *Admin) checkSafeToDrain(ctx context.Context, s *state.State, id topology.NodeID) error {
	// Find the roles that have no responding node, first with node id and then without it.
	reports := a.monitor.pollNodes(ctx, s)
	liveVoters, responded := reports.Voters(s), reports.Answered
	alreadyDown := make(map[string][]string)
	for _, p := range s.Pipelines {
		alreadyDown[p.Name] = report.UnreachableRoles(s, p.WithDraining(), responded)
	}
	delete(responded, id)
	var effects []string
	for _, p := range s.Pipelines {
		for _, role := range report.UnreachableRoles(s, p.WithDraining(), responded) {
			if !slices.Contains(alreadyDown[p.Name], role) {
				effects = append(effects, fmt.Sprintf("role %s of pipeline %s stops", role, p.Name))
			}
		}
	}
	if slices.Contains(liveVoters, string(id)) {
		effects = append(effects, fmt.Sprintf("%d of %d voters are left", len(liveVoters)-1, len(s.Voters)))
	}
	if len(effects) == 0 {
		return nil
	}
	// NotYet is the kind of API error for a request that may succeed later.
	return api.NotYet.Errorf("NO QUORUM (%d/%d voters): without node %s %s; start the missing voters first, or add --force",
		len(liveVoters), len(s.Voters), id, strings.Join(effects, ", "))
}

// hasSuccessor reports whether another node can take over the dead letters of n. The successor must be alive and have a
// data directory. It must not be the temporary node of a CLI command, and it may be ephemeral only if n is.
func (a *Admin) hasSuccessor(s *state.State, n topology.Node) bool {
	return slices.ContainsFunc(a.cfg.Gossip.Members(), func(m gossip.Member) bool {
		peer, inRoster := s.Node(m.ID)
		// A successor needs a data directory (Disk), and must lack TagCaller, the tag of a CLI command's node.
		canStore := inRoster && peer.Disk && !slices.Contains(peer.Tags, topology.TagCaller) && (n.Ephemeral() || !peer.Ephemeral())
		return canStore && m.ID != n.ID && m.State == gossip.StateAlive
	})
}

// deadLetterWarnings returns a warning if n stores dead letters that no other node can take over.
func (a *Admin) deadLetterWarnings(s *state.State, n topology.Node) []string {
	if !a.cfg.Letters.Keeps(n.ID) || a.hasSuccessor(s, n) { // Keeps reports whether a node stores dead letters.
		return nil
	}
	return []string{fmt.Sprintf("no other permanent node has a data directory: the dead letters of node %s stay on its disk", n.ID)}
}

// unservedRoleWarnings returns a warning for each role that no node will serve once n has left.
func unservedRoleWarnings(s *state.State, n topology.Node) (warnings []string) {
	for _, p := range s.Pipelines {
		for _, r := range p.Roles {
			switch {
			case membership.Served(s, p.WithDraining(), r.Name, n.ID) || !p.ServedBy(n, r.Name): // another node serves it, or n does not
			case r.Kind == topology.KindTap:
				warnings = append(warnings, fmt.Sprintf("no other node serves role %s of pipeline %s: nothing is read until one does", r.Name, p.Name))
			default:
				warnings = append(warnings, fmt.Sprintf("no other node serves role %s of pipeline %s: its records wait until one does", r.Name, p.Name))
			}
		}
	}
	return warnings
}

// requestDrain makes a peer start draining, and checks in the peer's report that it has.
func (a *Admin) requestDrain(ctx context.Context, peer topology.NodeID) error {
	ctx, cancel := a.cfg.Peers.WithTimeout(ctx, peer, reportTimeout)
	defer cancel()
	r, err := peers.AskOne[report.Node](ctx, a.cfg.Peers, peer, "drain", struct{}{})
	if err == nil && (r.ID != peer || !r.Draining) {
		err = errors.New("it is not draining")
	}
	return err
}

// handleDrain handles a peer's "drain" request. It starts draining and responds with this node's report.
func (a *Admin) handleDrain(_ context.Context, _ json.RawMessage, send func(any) error) error {
	a.cfg.Log.Info("drain requested by a peer")
	a.startDrain()
	return send(a.monitor.localReport())
}

// handleAwaitExit handles the RPC "end", by which a peer waits for this node to exit. It sends a heartbeat every second
// for as long as this node runs, and includes a failure once the handover of dead letters has failed. The stream ends
// when the node closes its network, which is the last step of its shutdown.
func (a *Admin) handleAwaitExit(ctx context.Context, _ json.RawMessage, send func(any) error) error {
	var update api.Ending
	handoverFailed := a.cfg.Letters.Stranded() // closed if some dead letters remain here after the handover
	for {
		if err := send(update); err != nil {
			return err
		}
		select {
		case <-handoverFailed:
			handoverFailed = nil
			update.Failure = fmt.Sprintf("node %s could not hand over all its dead letters: keep its data directory, start it, and drain it again",
				a.cfg.Self.ID)
		case <-time.After(peers.FollowEvery): // the heartbeat interval
		case <-ctx.Done():
			return nil
		}
	}
}

// nodeParams holds the path parameter of routes that address one node.
type nodeParams struct {
	Node string `path:"node" doc:"- is the node that is asked"`
}

// awaitExit serves GET /v1/nodes/{node}/end. It relays the node's heartbeats to the client until the node exits or the
// connection to it breaks.
func (a *Admin) awaitExit(ctx context.Context, in *nodeParams, send func(...api.Ending) error) error {
	id := a.resolveNode(in.Node)
	s := a.cfg.Consensus.State()
	if _, known := s.Node(id); !known && id != a.cfg.Self.ID {
		return names.NoNode(s, string(id))
	}
	err := a.cfg.Peers.Ask(ctx, id, "end", nil, func(b json.RawMessage) error {
		var update api.Ending
		if err := json.Unmarshal(b, &update); err != nil {
			return err
		}
		return send(update)
	})
	if apiErr, ok := errors.AsType[*api.Error](err); ok { // the node's release does not support this request
		return apiErr
	}
	return ctx.Err()
}
