package report

import (
	"cmp"
	"fmt"
	"slices"

	"weir/consensus"
	"weir/node/api"
	"weir/topology"
)

// strandedMax is how many unread partitions status names: a person reads the list.
const strandedMax = 3

// partitions lists the partitions of a pipeline's taps from the claims in the log and the reports of the nodes.
func (v Survey) partitions(s *consensus.State, p consensus.Pipeline) []api.Tap {
	type key struct{ role, partition string }
	taps := make(map[key]api.Tap)
	owners := make(map[key]topology.NodeID)
	for _, sh := range p.Shards { // Their owners may have yet to claim them.
		k := key{sh.Role, sh.Partition()}
		owners[k] = sh.Owner.Node
		taps[k] = api.Tap{Node: string(sh.Owner.Node)}
	}
	for _, c := range p.Claims {
		if !v.abandoned(p, c) {
			taps[key{c.Role, c.Partition}] = api.Tap{Node: string(c.Holder), Claim: c.Number, Done: c.Done}
		}
	}
	for id, r := range v.Last {
		for _, role := range r.Roles {
			if _, known := p.Role(role.Role); role.Pipeline != p.Name || !known {
				continue
			}
			for _, t := range role.Taps {
				k := key{role.Role, t.Partition}
				sum, known := taps[k]
				if !known && v.goneForGood(s, p, id) {
					continue
				}
				if !known {
					sum.Node = string(id)
				}
				sum.Read += t.Read
				sum.Acked += t.Acked
				sum.OpenBytes = max(sum.OpenBytes, t.OpenBytes)
				sum.Idle = max(sum.Idle, t.Idle)
				sum.SetAside += t.SetAside
				sum.SetAsideReason = max(sum.SetAsideReason, t.SetAsideReason)
				there := max(sum.Files.Read()+sum.Files.Passed, t.Files.Read()+t.Files.Passed) // the nodes of a shared tap see the same
				unreadable := max(sum.Files.Unreadable, t.Files.Unreadable)
				sum.Files = sum.Files.Plus(t.Files)
				sum.Files.Unreadable, sum.Unreadable = unreadable, max(sum.Unreadable, t.Unreadable)
				sum.Files.Passed = max(0, there-sum.Files.Read())
				if owner, sharded := owners[k]; !sharded || owner == id {
					sum.Done = sum.Done || t.Done
				}
				takeLag(&sum, t, string(id), v.Answered[id])
				taps[k] = sum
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

// goneForGood reports whether the last report of a node may name partitions that are retired. The log forgets who was given up, so with
// retired partitions that holds for any silent node outside the roster.
func (v Survey) goneForGood(s *consensus.State, p consensus.Pipeline, id topology.NodeID) bool {
	_, admitted := s.Node(id)
	return !admitted && !v.Answered[id] && (s.GaveUp(id) || !p.Retired.IsZero())
}

// abandoned reports whether the holder of an unfinished partition has read all of its input, and has no such partition. Then it was
// started again with another path, and nobody will read on.
func (v Survey) abandoned(p consensus.Pipeline, c consensus.Claim) bool {
	return !c.Done && !c.Shared && len(p.ShardsOf(c.Role)) == 0 && slices.ContainsFunc(v.Last[c.Holder].Roles, func(r Role) bool {
		return r.Pipeline == p.Name && r.Role == c.Role && r.Done &&
			!slices.ContainsFunc(r.Taps, func(t api.Tap) bool { return t.Partition == c.Partition })
	})
}

// claimedSinceStart reports whether a node holds partitions of a tap, and has claimed none of them before the start of its last report.
// Only then do finished claims prove that this start has read its input. Otherwise they may be those of an earlier run.
func (v Survey) claimedSinceStart(p consensus.Pipeline, tap string, id topology.NodeID) bool {
	holds := false
	for _, c := range p.Claims {
		if c.Role != tap || c.Holder != id {
			continue
		}
		if c.Boot < v.Last[id].Boot {
			return false
		}
		holds = true
	}
	return holds
}

// stranded says why partitions are not read.
func stranded(s *consensus.State, p consensus.Pipeline) (why []string) {
	for _, c := range p.Claims {
		if len(why) == strandedMax {
			break
		}
		switch _, admitted := s.Node(c.Holder); {
		case c.Done || admitted || len(p.ShardsOf(c.Role)) > 0:
		case c.Holder == "":
			why = append(why, fmt.Sprintf("nobody reads %s of role %s yet", c.Partition, c.Role))
		default:
			why = append(why, fmt.Sprintf("%s of role %s waits for node %s", c.Partition, c.Role, c.Holder))
		}
	}
	return append(why, orphanedShards(s, p)...)
}
