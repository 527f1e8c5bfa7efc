package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/node/api"
	"weir/node/names"
	"weir/node/orchestrator"
	"weir/topology"
)

// initWait is how long Init may take: it asks the seeds, and waits for an election with one voter.
const initWait = 5 * time.Second

// Init makes a new cluster with this node as its first. If the node is ephemeral, or it or one of its seeds belongs to a cluster, the
// error is an *api.Error.
func (a *Admin) Init(ctx context.Context) (api.Cluster, error) {
	if slices.Contains(a.cfg.Self.Tags, topology.TagEphemeral) {
		return api.Cluster{}, api.Conflict.Errorf("node %s is ephemeral, so it never votes: make the cluster on another node", a.cfg.Self.ID)
	}
	ctx, cancel := context.WithTimeout(ctx, initWait)
	defer cancel()
	id, err := a.cfg.Consensus.Init(ctx, a.otherAddrs()...)
	made := api.Cluster{Node: string(a.cfg.Self.ID), Cluster: a.cfg.cluster(), Log: fmt.Sprintf("%016x", id)}
	switch {
	case errors.Is(err, consensus.ErrInitialised):
		return made, api.Conflict.Errorf("cluster %s: %v", made.Cluster, err)
	case err != nil:
		return made, fmt.Errorf("init cluster %s: %w", made.Cluster, err)
	}
	a.cfg.Log.Info("cluster made", "cluster", made.Cluster, "log", made.Log)
	return made, nil
}

// otherAddrs returns the addresses of the other nodes that live.
func (a *Admin) otherAddrs() (others []string) {
	for _, m := range a.cfg.Gossip.Members() {
		if m.State == gossip.StateAlive && m.ID != a.cfg.Self.ID {
			others = append(others, m.Addr)
		}
	}
	return others
}

// Evict removes a dead node from the cluster for good. The answer names the partitions that only that node can read. A pipeline fails
// if the node has input of a whole role: that input is acked, so nobody sends it again.
func (a *Admin) Evict(ctx context.Context, ask api.Evict) (api.Evicted, error) {
	s, id, e := a.cfg.Consensus.State(), topology.NodeID(ask.Node), api.Evicted{Node: ask.Node}
	ids, boot := allNodes(s), uint64(0)
	for _, m := range a.cfg.Gossip.Members() {
		ids = append(ids, m.ID)
		if m.ID == id {
			boot = m.Boot
		}
	}
	if slices.Contains(a.cfg.Letters.Absent(""), id) { // Gossip may have forgotten it.
		ids = append(ids, id)
	}
	lost := make(map[string]string) // why a pipeline fails, by its name
	for _, p := range s.Sharded() {
		for _, sh := range p.Shards {
			ids = append(ids, sh.Owner.Node, sh.Backup.Node)
		}
	}
	if s.Answers != nil && len(lastCopies(s, *s.Answers, id)) > 0 {
		e.Notes = append(e.Notes, fmt.Sprintf("node %s had the last copy of the remembered answers: roles will ask for them again", id))
	}
	for _, p := range s.Pipelines {
		for _, role := range lastCopies(s, p, id) { // The orchestrator fails the pipeline.
			e.Notes = append(e.Notes, fmt.Sprintf("pipeline %s fails: node %s had the last copy of the state of role %s", p.Name, id, role))
		}
		for _, c := range p.Claims {
			ids = append(ids, c.Holder)
			switch r, _ := p.Role(c.Role); {
			case c.Holder != id || c.Shared || c.Done || p.Failed != nil || len(p.ShardsOf(c.Role)) > 0:
			case r.Kind == topology.KindWhole:
				lost[p.Name] = orchestrator.LostWith(p, id)
				e.Notes = append(e.Notes, fmt.Sprintf("pipeline %s fails: %s", p.Name, lost[p.Name]))
			case p.Owner == "" && a.allKnowNewest(s):
				e.Notes = append(e.Notes, fmt.Sprintf("only node %s sees %s of role %s in pipeline %s: it is retired, and nothing waits for its "+
					"further lines; if that node comes back soon it reads on, else it begins as a new node", id, c.Partition, c.Role, p.Name))
			default:
				e.Notes = append(e.Notes, fmt.Sprintf("only node %s sees %s of role %s in pipeline %s: "+
					"it is not read on until that node comes back", id, c.Partition, c.Role, p.Name))
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, recoverWait)
	defer cancel()
	switch {
	case s.GaveUp(id) && len(lost) == 0:
		return e, api.Conflict.Errorf("node %s was evicted before", id)
	case id == "" || !slices.Contains(ids, id):
		return e, names.NoNode(s, e.Node, ids...)
	case id == a.cfg.Self.ID || a.isAlive(ctx, id):
		return e, api.Conflict.Errorf("node %s is alive: weir drain %s has it finish what is in flight and leave", id, id)
	}
	for name, reason := range lost {
		err := a.proposer.Propose(ctx, consensus.Fail(name, reason, 1), func(s *consensus.State) bool {
			p, known := s.Pipeline(name)
			return !known || p.Failed != nil
		})
		if err != nil {
			return e, err
		}
	}
	return e, a.proposer.Propose(ctx, consensus.GiveUp(id, boot), func(s *consensus.State) bool { return s.GaveUp(id) })
}

// lastCopies returns the unfinished roles of which a node has the last copy of a shard.
func lastCopies(s *consensus.State, p consensus.Pipeline, id topology.NodeID) (roles []string) {
	for _, sh := range p.Shards {
		alone := sh.Owner.Store != 0 && (sh.Backup.Node == "" || s.GaveUp(sh.Backup.Node))
		if sh.Owner.Node == id && alone && p.Failed == nil && !p.Emitted(sh) {
			roles = append(roles, sh.Role)
		}
	}
	return slices.Compact(roles)
}

// allKnowNewest reports whether no node runs an older release.
func (a *Admin) allKnowNewest(s *consensus.State) bool {
	return s.Rules >= consensus.NewestRules() || orchestrator.AllKnow(consensus.NewestRules(), s, a.cfg.Gossip.Members(), false)
}

func (a *Admin) isAlive(ctx context.Context, id topology.NodeID) bool {
	ctx, cancel := context.WithTimeout(ctx, orchestrator.ProbeWait)
	defer cancel()
	return a.cfg.Consensus.Probe(ctx, id) == nil
}
