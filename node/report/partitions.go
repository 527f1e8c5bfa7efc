package report

import (
	"cmp"
	"fmt"
	"slices"

	"weir/consensus"
	"weir/node/api"
	"weir/topology"
)

// maxListedPartitions limits how many unread partitions a status message names, to keep it readable.
const maxListedPartitions = 3

// partitionStatus returns the status of each partition of a pipeline's taps, sorted. It merges the nodes' reports, which
// the Survey has collected, with the claims in the Raft log, which record the node that holds each partition and whether
// it is done. A shard of a stateful role is a partition too, since the role emits its results like a tap.
func (v Survey) partitionStatus(s *consensus.State, p consensus.Pipeline) []api.Tap {
	type key struct{ role, partition string }
	taps := make(map[key]api.Tap)
	owners := make(map[key]topology.NodeID)
	for _, sh := range p.Shards { // list shards even if their owners have not claimed them yet
		k := key{sh.Role, sh.Partition()}
		owners[k] = sh.Owner.Node
		taps[k] = api.Tap{Node: string(sh.Owner.Node)}
	}
	for _, c := range p.Claims {
		if !v.isAbandoned(p, c) {
			taps[key{c.Role, c.Partition}] = api.Tap{Node: string(c.Holder), Claim: c.Number, Done: c.Done}
		}
	}
	// Add the counters from the latest report of each node.
	for id, r := range v.Last {
		for _, role := range r.Roles {
			if _, known := p.Role(role.Role); role.Pipeline != p.Name || !known {
				continue
			}
			for _, t := range role.Taps {
				k := key{role.Role, t.Partition}
				merged, known := taps[k]
				if !known && v.isPermanentlyLost(s, p, id) {
					continue
				}
				if !known {
					merged.Node = string(id)
				}
				merged.Read += t.Read
				merged.Acked += t.Acked
				// OpenBytes is the size of an incomplete last line. Idle is a message that says what the tap waits for. SetAside counts
				// the bad items that it has skipped. For a message, max picks a non-empty one, regardless of the order of the nodes.
				merged.OpenBytes = max(merged.OpenBytes, t.OpenBytes)
				merged.Idle = max(merged.Idle, t.Idle)
				merged.SetAside += t.SetAside
				merged.SetAsideReason = max(merged.SetAsideReason, t.SetAsideReason)
				// When several nodes divide a tap's input, each of them sees all the files, so count those only once. Passed counts the
				// files that are present but were not read.
				present := max(merged.Files.Read()+merged.Files.Passed, t.Files.Read()+t.Files.Passed)
				unreadable := max(merged.Files.Unreadable, t.Files.Unreadable)
				merged.Files = merged.Files.Plus(t.Files)
				merged.Files.Unreadable, merged.Unreadable = unreadable, max(merged.Unreadable, t.Unreadable)
				merged.Files.Passed = max(0, present-merged.Files.Read())
				if owner, sharded := owners[k]; !sharded || owner == id {
					merged.Done = merged.Done || t.Done
				}
				mergeLag(&merged, t, string(id), v.Answered[id]) // Answered: the report is fresh
				taps[k] = merged
			}
		}
	}
	list := make([]api.Tap, 0, len(taps))
	for k, t := range taps {
		t.Role, t.Partition = k.role, k.partition
		list = append(list, t)
	}
	slices.SortFunc(list, func(a, b api.Tap) int {
		return cmp.Or(cmp.Compare(a.Role, b.Role), cmp.Compare(a.Partition, b.Partition))
	})
	return list
}

// isPermanentlyLost reports whether node id is gone for good. The last report of such a node may mention retired
// partitions, which were removed from the state because their input was lost with the node.
//
// GaveUp reports that a node was declared lost, but the state does not record that forever. So once p has retired any
// partition, every unresponsive node outside the roster is assumed to be lost too.
func (v Survey) isPermanentlyLost(s *consensus.State, p consensus.Pipeline, id topology.NodeID) bool {
	_, inRoster := s.Node(id)
	return !inRoster && !v.Answered[id] && (s.GaveUp(id) || !p.Retired.IsZero())
}

// isAbandoned reports whether nobody will ever finish the partition of claim c. That is the case if its holder has read
// all of its input and does not know the partition, because it was restarted with a different path. A claim with Shared
// set is never abandoned, since any node of the role can take it over.
func (v Survey) isAbandoned(p consensus.Pipeline, c consensus.Claim) bool {
	return !c.Done && !c.Shared && len(p.ShardsOf(c.Role)) == 0 && slices.ContainsFunc(v.Last[c.Holder].Roles, func(r Role) bool {
		return r.Pipeline == p.Name && r.Role == c.Role && r.Done &&
			!slices.ContainsFunc(r.Taps, func(t api.Tap) bool { return t.Partition == c.Partition })
	})
}

// claimedSinceStart reports whether a node holds partitions of a tap, and has claimed all of them no earlier than in
// the incarnation (Boot) of its last report. Only then do finished claims prove that this incarnation has read its
// input. Otherwise they may be left over from an earlier run.
func (v Survey) claimedSinceStart(p consensus.Pipeline, tap string, id topology.NodeID) bool {
	hasClaim := false
	for _, c := range p.Claims {
		if c.Role != tap || c.Holder != id {
			continue
		}
		if c.Boot < v.Last[id].Boot {
			return false
		}
		hasClaim = true
	}
	return hasClaim
}

// describeUnread describes the unfinished partitions and shards that no node in the roster holds.
func describeUnread(s *consensus.State, p consensus.Pipeline) (reasons []string) {
	for _, c := range p.Claims {
		if len(reasons) == maxListedPartitions {
			break
		}
		switch _, inRoster := s.Node(c.Holder); {
		case c.Done || inRoster || len(p.ShardsOf(c.Role)) > 0:
		case c.Holder == "":
			reasons = append(reasons, fmt.Sprintf("nobody reads %s of role %s yet", c.Partition, c.Role))
		default:
			reasons = append(reasons, fmt.Sprintf("%s of role %s waits for node %s", c.Partition, c.Role, c.Holder))
		}
	}
	return append(reasons, describeOfflineShards(s, p)...)
}
