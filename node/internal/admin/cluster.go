package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/rto"
	"weir/node/api"
	"weir/node/internal/names"
	"weir/node/internal/orchestrator"
	"weir/topology"
)

// initTimeout bounds Init, which queries the node's peers and then waits until the node has elected itself leader.
const initTimeout = 5 * time.Second

// Init bootstraps a new cluster with this node as its first member. It returns an *api.Error if the node is ephemeral
// (and so never votes), or if the node or one of its peers already belongs to a cluster. Its peers are the nodes at its
// configured addresses, and those that it has found by gossip.
func (a *Admin) Init(ctx context.Context) (api.Cluster, error) {
	if slices.Contains(a.cfg.Self.Tags, topology.TagEphemeral) {
		return api.Cluster{}, api.Conflict.Errorf("node %s is ephemeral, so it never votes: create the cluster on another node", a.cfg.Self.ID)
	}
	ctx, cancel := rto.WithTimeout(ctx, func() time.Duration { return initTimeout + a.cfg.Consensus.CommitSlack() })
	defer cancel()
	raftLogID, err := a.cfg.Consensus.Init(ctx, a.livePeerAddrs()...)
	// The field Log of the response is the ID of the new Raft log.
	created := api.Cluster{Node: string(a.cfg.Self.ID), Cluster: a.cfg.ClusterName(), Log: fmt.Sprintf("%016x", raftLogID)}
	switch {
	case errors.Is(err, consensus.ErrInitialised):
		return created, api.Conflict.Errorf("cluster %s: %v", created.Cluster, err)
	case err != nil:
		return created, fmt.Errorf("init cluster %s: %w", created.Cluster, err)
	}
	a.cfg.Log.Info("cluster created", "cluster", created.Cluster, "log", created.Log)
	return created, nil
}

// livePeerAddrs returns the addresses of the other nodes that gossip considers alive.
func (a *Admin) livePeerAddrs() (addrs []string) {
	for _, m := range a.cfg.Gossip.Members() {
		if m.State == gossip.StateAlive && m.ID != a.cfg.Self.ID {
			addrs = append(addrs, m.Addr)
		}
	}
	return addrs
}

// Evict permanently removes a dead node from the cluster. The result warns about what is lost with the node, such as
// partitions that only it can read.
//
// A pipeline fails if the node stores input of one of its whole-input roles (`mode: whole`). That input has already
// been acked, so no tap will send it again.
func (a *Admin) Evict(ctx context.Context, req api.Evict) (api.Evicted, error) {
	s, id, out := a.cfg.Consensus.State(), topology.NodeID(req.Node), api.Evicted{Node: req.Node}
	// A dead node may have dropped out of the roster, so collect node IDs from every place that can still mention it.
	knownIDs, bootNumber := allNodes(s), uint64(0)
	for _, m := range a.cfg.Gossip.Members() {
		knownIDs = append(knownIDs, m.ID)
		if m.ID == id {
			bootNumber = m.Boot
		}
	}
	// A node outside the roster may still store dead letters, even if gossip has forgotten it. Absent lists such nodes, and
	// its empty argument selects the dead letters of all pipelines.
	if slices.Contains(a.cfg.Letters.Absent(""), id) {
		knownIDs = append(knownIDs, id)
	}
	for _, n := range s.AbsentSinks {
		knownIDs = append(knownIDs, n.ID)
	}
	if id == s.RestoredOn {
		knownIDs = append(knownIDs, id)
		out.Notes = append(out.Notes, fmt.Sprintf("node %s had the backup's lists of files: a tap that has not run since the restore may read input again", id))
	}
	failures := make(map[string]string) // pipeline name -> reason for its failure
	for _, p := range s.Sharded() {     // all pipelines, and the response cache, which also has shards
		for _, sh := range p.Shards {
			knownIDs = append(knownIDs, sh.Owner.Node, sh.Backup.Node)
		}
	}
	// The response cache of the roles with `remember` is sharded like a pipeline's state, and s.ResponseCache describes its
	// shards. out.Notes collects the warnings for the user.
	if s.ResponseCache != nil && len(rolesLosingState(s, *s.ResponseCache, id)) > 0 {
		out.Notes = append(out.Notes, fmt.Sprintf("node %s had the last copy of the stored responses: roles will repeat those calls", id))
	}
	for _, p := range s.Pipelines {
		for _, role := range rolesLosingState(s, p, id) { // the orchestrator will fail this pipeline
			out.Notes = append(out.Notes, fmt.Sprintf("pipeline %s fails: node %s had the last copy of the state of role %s", p.Name, id, role))
		}
		for _, c := range p.Claims {
			knownIDs = append(knownIDs, c.Holder)
			switch r, _ := p.Role(c.Role); {
			// Nothing is lost with a claim that another node holds, or whose partition other nodes can read too (Shared). Nor does
			// the claim matter if its partition is finished, or its pipeline has failed. Roles with shards were covered above.
			case c.Holder != id || c.Shared || c.Done || p.Failed != nil || len(p.ShardsOf(c.Role)) > 0:
			case r.Kind == topology.KindWhole:
				failures[p.Name] = orchestrator.LostWith(p, id) // the message that explains why the pipeline fails without this node
				out.Notes = append(out.Notes, fmt.Sprintf("pipeline %s fails: %s", p.Name, failures[p.Name]))
			// Unlike the owner of a shard, p.Owner is the temporary node of a command such as weir run. A pipeline that has none is
			// long-running.
			case p.Owner == "":
				out.Notes = append(out.Notes, fmt.Sprintf("only node %s sees %s of role %s in pipeline %s: it is retired, and nothing waits for its "+
					"further lines; if that node returns soon it resumes reading, otherwise it starts as a new node", id, c.Partition, c.Role, p.Name))
			default:
				out.Notes = append(out.Notes, fmt.Sprintf("only node %s sees %s of role %s in pipeline %s: "+
					"reading stops until that node returns", id, c.Partition, c.Role, p.Name))
			}
		}
	}
	// An eviction has the same time limit as the recovery of a cluster.
	ctx, cancel := context.WithTimeout(ctx, recoverTimeout+a.cfg.Consensus.CommitSlack())
	defer cancel()
	// GaveUp also holds for a node that was evicted once, returned, and has left again with output files.
	isEvicted := func(s *state.State) bool {
		return s.GaveUp(id) && !slices.ContainsFunc(s.AbsentSinks, func(n topology.Node) bool { return n.ID == id })
	}
	switch {
	case isEvicted(s) && len(failures) == 0:
		return out, api.Conflict.Errorf("node %s was already evicted", id)
	case id == "" || !slices.Contains(knownIDs, id):
		return out, names.NoNode(s, out.Node, knownIDs...) // a "no such node" error that suggests similar names
	case id == a.cfg.Self.ID || a.isAlive(ctx, id):
		return out, api.Conflict.Errorf("node %s is alive: weir drain %s lets it finish what is in flight and leave", id, id)
	}
	// Fail the affected pipelines first, and then record the eviction.
	for name, reason := range failures {
		// Mark the pipeline as failed with exit code 1, and wait until the local state shows that.
		err := a.proposer.Propose(ctx, state.Fail(name, reason, 1), func(s *state.State) bool {
			p, known := s.Pipeline(name)
			return !known || p.Failed != nil
		})
		if err != nil {
			return out, err
		}
	}
	// GiveUp declares this incarnation of the node lost, so that the cluster stops waiting for it.
	return out, a.proposer.Propose(ctx, state.GiveUp(id, bootNumber), isEvicted)
}

// rolesLosingState returns the unfinished roles of p for which node id holds the only remaining copy of a state shard.
func rolesLosingState(s *state.State, p state.Pipeline, id topology.NodeID) (roles []string) {
	for _, sh := range p.Shards {
		// Owner.Store is the ID of the owner's key-value store, or 0 if the shard has no state yet. A backup does not count if its
		// node has been declared lost (GaveUp).
		isOnlyCopy := sh.Owner.Store != 0 && (sh.Backup.Node == "" || s.GaveUp(sh.Backup.Node))
		// Emitted reports that the shard's input has ended and all its output is acked, so that its state is no longer needed.
		if sh.Owner.Node == id && isOnlyCopy && p.Failed == nil && !p.Emitted(sh) {
			roles = append(roles, sh.Role)
		}
	}
	return slices.Compact(roles)
}

// isAlive probes a node directly, and reports whether it responds in time.
func (a *Admin) isAlive(ctx context.Context, id topology.NodeID) bool {
	ctx, cancel := context.WithTimeout(ctx, orchestrator.ProbeWait)
	defer cancel()
	return a.cfg.Consensus.Probe(ctx, id) == nil
}
