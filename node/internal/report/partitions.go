package report

import (
	"cmp"
	"fmt"
	"slices"

	"weir/consensus/state"
	"weir/node/api"
	"weir/topology"
)

// maxListedPartitions limits how many unread partitions a status message names, to keep it readable.
const maxListedPartitions = 3

// partitionStatus returns one api.Tap, which is the status of one partition, for each partition of a pipeline's taps. The
// list is sorted. A shard of a stateful role counts as a partition too, since the role emits its results like a tap.
//
// The status combines two sources. The claims in the Raft log say which node holds a partition and whether it has been
// read to its end. The Survey, a poll of all nodes, supplies the counters: Last holds the latest report of each node, even
// a dead one, and Answered marks the nodes that responded to this poll.
func (survey Survey) partitionStatus(s *state.State, p state.Pipeline) []api.Tap {
	type key struct{ role, partition string }
	statuses := make(map[key]api.Tap)
	owners := make(map[key]topology.NodeID)
	for _, sh := range p.Shards { // list shards even if their owners have not claimed them yet
		k := key{sh.Role, sh.Partition()}
		owners[k] = sh.Owner.Node
		statuses[k] = api.Tap{Node: string(sh.Owner.Node)}
	}
	for _, c := range p.Claims {
		if !survey.isAbandoned(p, c) {
			statuses[key{c.Role, c.Partition}] = api.Tap{Node: string(c.Holder), Claim: c.Number, Done: c.Done}
		}
	}
	// Add the counters from the latest report of each node.
	for id, r := range survey.Last {
		for _, role := range r.Roles {
			if _, known := p.Role(role.Role); role.Pipeline != p.Name || !known {
				continue
			}
			for _, t := range role.Taps {
				k := key{role.Role, t.Partition}
				merged, known := statuses[k]
				if !known && survey.isPermanentlyLost(s, p, id) {
					continue
				}
				if !known {
					merged.Node = string(id)
				}
				merged.Read += t.Read
				merged.Acked += t.Acked
				merged.Limit = cmp.Or(merged.Limit, t.Limit)
				// Keep the largest size of an incomplete last line (OpenBytes), and add up the bad input items that were skipped
				// (SetAside). Idle is a message that says what the tap waits for. For messages, max picks a non-empty one, regardless of
				// the order of the nodes.
				merged.OpenBytes = max(merged.OpenBytes, t.OpenBytes)
				merged.Idle = max(merged.Idle, t.Idle)
				merged.SetAside += t.SetAside
				merged.SetAsideReason = max(merged.SetAsideReason, t.SetAsideReason)
				// When several nodes divide a tap's input, each of them sees all the files, and counts those that it does not read as
				// passed over (Passed). A sum would count files several times, so derive Passed from the number of files that are present.
				present := max(merged.Files.Read()+merged.Files.Passed, t.Files.Read()+t.Files.Passed)
				unreadable := max(merged.Files.Unreadable, t.Files.Unreadable)
				merged.Files = merged.Files.Plus(t.Files)
				merged.Files.Unreadable, merged.Unreadable = unreadable, max(merged.Unreadable, t.Unreadable)
				merged.Files.Passed = max(0, present-merged.Files.Read())
				if owner, sharded := owners[k]; !sharded || owner == id {
					merged.Done = merged.Done || t.Done
				}
				mergeLag(&merged, t, string(id), survey.Answered[id])
				statuses[k] = merged
			}
		}
	}
	list := make([]api.Tap, 0, len(statuses))
	for k, t := range statuses {
		t.Role, t.Partition = k.role, k.partition
		list = append(list, t)
	}
	slices.SortFunc(list, func(a, b api.Tap) int {
		return cmp.Or(cmp.Compare(a.Role, b.Role), cmp.Compare(a.Partition, b.Partition))
	})
	return list
}

// isPermanentlyLost reports whether node id is gone for good. Partitions that only such a node could read are retired,
// which means that their claims are removed. The node's last report still lists them, but the status should not.
//
// s.GaveUp reports that a node was declared lost, but the state eventually forgets this. A retired partition in p remains
// as a sign that some node may have been lost. If p has one, every unresponsive node outside the roster counts as lost.
func (survey Survey) isPermanentlyLost(s *state.State, p state.Pipeline, id topology.NodeID) bool {
	_, inRoster := s.Node(id)
	return !inRoster && !survey.Answered[id] && (s.GaveUp(id) || !p.Retired.IsZero())
}

// isAbandoned reports whether nobody will ever finish the partition of claim c. That happens if its holder was restarted
// with a different input path: the holder then reports that it has read all its input, but does not list this partition.
// A partition that all nodes of the role can read (c.Shared) is never abandoned, since any of them can take it over.
func (survey Survey) isAbandoned(p state.Pipeline, c state.Claim) bool {
	return !c.Done && !c.Shared && len(p.ShardsOf(c.Role)) == 0 && slices.ContainsFunc(survey.Last[c.Holder].Roles, func(r Role) bool {
		return r.Pipeline == p.Name && r.Role == c.Role && r.Done &&
			!slices.ContainsFunc(r.Taps, func(t api.Tap) bool { return t.Partition == c.Partition })
	})
}

// claimedSinceStart reports whether a node holds partitions of a tap, and has claimed all of them since it last started.
// It compares the boot number of each claim with that of the node's latest report. A finished claim with a lower number is
// left over from an earlier run, and does not prove that the node has read its current input.
func (survey Survey) claimedSinceStart(p state.Pipeline, tap string, id topology.NodeID) bool {
	hasClaim := false
	for _, c := range p.Claims {
		if c.Role != tap || c.Holder != id {
			continue
		}
		if c.Boot < survey.Last[id].Boot {
			return false
		}
		hasClaim = true
	}
	return hasClaim
}

// describeUnread describes the unfinished partitions and shards that no node in the roster holds.
func describeUnread(s *state.State, p state.Pipeline) (reasons []string) {
	for _, c := range p.Claims {
		if len(reasons) == maxListedPartitions {
			break
		}
		switch _, inRoster := s.Node(c.Holder); {
		case c.Done || inRoster || len(p.ShardsOf(c.Role)) > 0:
		case c.Holder == "":
			reasons = append(reasons, fmt.Sprintf("no node reads %s of role %s yet", c.Partition, c.Role))
		default:
			reasons = append(reasons, fmt.Sprintf("%s of role %s waits for node %s", c.Partition, c.Role, c.Holder))
		}
	}
	return append(reasons, describeOfflineShards(s, p)...)
}

// strandedPartitions lists the unfinished partitions and shards that wait for a node outside the roster.
func strandedPartitions(s *state.State, p state.Pipeline) (names []string) {
	for _, c := range p.Claims {
		_, inRoster := s.Node(c.Holder)
		if holderLeft := c.Holder != "" && !inRoster; holderLeft && !c.Done && len(p.ShardsOf(c.Role)) == 0 {
			names = append(names, c.Role+"/"+c.Partition)
		}
	}
	for _, sh := range p.Shards {
		if AwaitedFor(p, sh, s.Roster) != "" {
			names = append(names, sh.Role+"/"+sh.Partition())
		}
	}
	return names
}
