package report

import (
	"fmt"
	"slices"

	"weir/consensus"
	"weir/node/api"
	"weir/topology"
)

// Shards lists the shards of a pipeline.
func Shards(s *consensus.State, p consensus.Pipeline) (all []api.Shard) {
	for _, sh := range p.Shards {
		out := api.Shard{
			Role: sh.Role, Number: sh.Number, Partition: sh.Partition(),
			Owner: string(sh.Owner.Node), Backup: string(sh.Backup.Node), Candidate: string(sh.Candidate),
		}
		for _, r := range []consensus.Replica{sh.Owner, sh.Backup} {
			if _, in := s.Node(r.Node); in && !sh.Lost {
				out.Copies++
			}
		}
		all = append(all, out)
	}
	return all
}

// noCopy has a sentence for each role whose state should be on two nodes, and is on one.
func noCopy(p consensus.Pipeline, shards []api.Shard) (notes []string) {
	told := ""
	for _, sh := range shards {
		if sh.Copies != 1 || sh.Role == told || p.Copies(sh.Role) == 1 || p.Failed != nil {
			continue
		}
		told = sh.Role
		rest := ": start another node that serves it"
		if sh.Candidate != "" {
			rest = " until node " + sh.Candidate + " has caught up"
		} else if len(p.Takers(sh.Role)) > 1 {
			rest = " yet"
		} else if other := decliner(p, sh); other != "" {
			rest = " while node " + other + " takes none"
		}
		notes = append(notes, "role "+sh.Role+" has no copy of its state"+rest)
	}
	return notes
}

// decliner returns a node that would take a copy of a shard if it were neither sick nor leaving, or "".
func decliner(p consensus.Pipeline, sh api.Shard) string {
	for _, h := range p.Hosts {
		if h.Role == sh.Role && h.Leaving && string(h.Node) != sh.Owner {
			return string(h.Node)
		}
	}
	return ""
}

// AwaitedFor names the nodes of which one must return before a shard can continue, as in "a or b". "" means that it waits for none.
func AwaitedFor(p consensus.Pipeline, sh consensus.Shard, roster []topology.Node) string {
	has := func(n topology.Node) bool { return n.ID == sh.Owner.Node || n.ID == sh.Backup.Node }
	switch {
	case sh.Owner.Store == 0, p.Emitted(sh) && !readsUpstream(p, sh.Role), slices.ContainsFunc(roster, has):
		return ""
	case sh.Backup.Node == "":
		return string(sh.Owner.Node)
	}
	return fmt.Sprintf("%s or %s", sh.Owner.Node, sh.Backup.Node)
}

// readsUpstream reports whether a partition upstream of a role is unfinished.
func readsUpstream(p consensus.Pipeline, role string) bool {
	upstream := p.Upstream(role)
	return slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool { return !c.Done && slices.Contains(upstream, c.Role) })
}

// orphanedShards says which shards have no replica in the roster.
func orphanedShards(s *consensus.State, p consensus.Pipeline) (why []string) {
	for _, sh := range p.Shards {
		if nodes := AwaitedFor(p, sh, s.Roster); nodes != "" && len(why) < strandedMax {
			why = append(why, fmt.Sprintf("%s of role %s waits for node %s", sh.Partition(), sh.Role, nodes))
		}
	}
	return why
}
