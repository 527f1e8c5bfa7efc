package report

import (
	"fmt"
	"slices"

	"weir/consensus/state"
	"weir/node/api"
	"weir/topology"
)

// Shards returns the status of a pipeline's shards. A stateful role divides its state into shards. Each has an owner,
// which receives its records, and normally a backup replica on a second node, which can take over.
func Shards(s *state.State, p state.Pipeline) (all []api.Shard) {
	for _, sh := range p.Shards {
		out := api.Shard{
			// A shard's output is read like a partition of a tap, and Partition is the name that it has as such.
			Role: sh.Role, Number: sh.Number, Partition: sh.Partition(),
			Owner: string(sh.Owner.Node), Backup: string(sh.Backup.Node), Candidate: string(sh.Candidate),
		}
		for _, r := range []state.Replica{sh.Owner, sh.Backup} {
			if _, inRoster := s.Node(r.Node); inRoster && !sh.Lost { // a shard is marked Lost once its last replica is gone for good
				out.Copies++
			}
		}
		all = append(all, out)
	}
	return all
}

// describeUnderReplicated returns a message for each role whose state should be on two nodes, but is only on one.
func describeUnderReplicated(p state.Pipeline, shards []api.Shard) (msgs []string) {
	lastRole := ""
	for _, sh := range shards {
		// Report a shard that has one replica (sh.Copies) although more are desired (p.Copies). Report each role only once, and
		// nothing for a pipeline that has failed.
		if sh.Copies != 1 || sh.Role == lastRole || p.Copies(sh.Role) == 1 || p.Failed != nil {
			continue
		}
		lastRole = sh.Role
		suffix := ": start another node that serves it"
		if sh.Candidate != "" {
			suffix = " until node " + sh.Candidate + " has caught up"
		} else if len(p.EligibleHosts(sh.Role)) > 1 {
			suffix = " yet"
		} else if other := unavailableHost(p, sh); other != "" {
			suffix = " while node " + other + " cannot store one"
		}
		msgs = append(msgs, "role "+sh.Role+" has no copy of its state"+suffix)
	}
	return msgs
}

// unavailableHost returns a node that could hold a replica of the shard if it were not unhealthy or leaving, or "" if
// there is none.
func unavailableHost(p state.Pipeline, sh api.Shard) string {
	// p.Hosts lists the nodes that serve a role with shards. Leaving is set on any that accepts no replicas at present,
	// whether it is shutting down or unhealthy.
	for _, h := range p.Hosts {
		if h.Role == sh.Role && h.Leaving && string(h.Node) != sh.Owner {
			return string(h.Node)
		}
	}
	return ""
}

// AwaitedFor returns the nodes that a shard is waiting for, such as "a or b", because all its replicas are on nodes that
// have left the roster. One of them must come back before the shard can continue. AwaitedFor returns "" if the shard is
// not waiting, which is so in three cases:
//
//   - The shard has no state yet, because its owner has not created its key-value store (Owner.Store is 0).
//   - All its output is acked (Emitted), and no more input is to come.
//   - It has a replica on a node in the roster.
func AwaitedFor(p state.Pipeline, sh state.Shard, roster []topology.Node) string {
	hasReplica := func(n topology.Node) bool { return n.ID == sh.Owner.Node || n.ID == sh.Backup.Node }
	switch {
	case sh.Owner.Store == 0, p.Emitted(sh) && !hasUnfinishedUpstream(p, sh.Role), slices.ContainsFunc(roster, hasReplica):
		return ""
	case sh.Backup.Node == "":
		return string(sh.Owner.Node)
	}
	return fmt.Sprintf("%s or %s", sh.Owner.Node, sh.Backup.Node)
}

// hasUnfinishedUpstream reports whether any partition upstream of a role is unfinished.
func hasUnfinishedUpstream(p state.Pipeline, role string) bool {
	upstream := p.Upstream(role)
	return slices.ContainsFunc(p.Claims, func(c state.Claim) bool { return !c.Done && slices.Contains(upstream, c.Role) })
}

// describeOfflineShards describes the shards that have no replica on any node in the roster.
func describeOfflineShards(s *state.State, p state.Pipeline) (reasons []string) {
	for _, sh := range p.Shards {
		if nodes := AwaitedFor(p, sh, s.Roster); nodes != "" && len(reasons) < maxListedPartitions {
			reasons = append(reasons, fmt.Sprintf("%s of role %s waits for node %s", sh.Partition(), sh.Role, nodes))
		}
	}
	return reasons
}
