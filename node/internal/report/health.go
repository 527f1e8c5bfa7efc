package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/internal/failure/health"
	"weir/node/api"
	"weir/node/internal/healthreport"
	"weir/topology"
)

// longWriteThreshold is how long a sink's write must have been running for the status to mention it. A busy store often
// takes a second or two.
const longWriteThreshold = 3 * time.Second

// unhealthyNodes returns the unhealthy ("sick") nodes of a pipeline. The Survey v is the result of polling all nodes:
// v.Last has each node's latest report, and v.Answered says whether the node responded to this poll.
//
// Each sender evaluates the nodes that it sends records to, and reports a finding about each one that fails or hangs.
// It ejects those nodes, which then receive only probes. Some ejections are also recorded in the Raft log.
// unhealthyNodes merges the findings and the log into one entry per role and node.
func (v Survey) unhealthyNodes(s *state.State, p state.Pipeline) []api.SickNode {
	all := v.senderFindings(s, p.Name)
	for _, e := range p.Ejected {
		// A node that cannot start a role ejects itself, so there may be no sender that knows about it. Add a finding for each
		// ejection in the log. Its evidence comes from the field Idle of the node's report, which says why a role is not running.
		evidence := cmp.Or(v.Last[e.Node].Idle[p.Name+"/"+e.Role], "weir logs "+e.Role+" shows why")
		// The finding counts as one ejection (Times). It is marked as already over, so that Merge prefers any finding from a
		// sender.
		all = append(all, healthreport.FromFinding(e.Role,
			health.Finding{Node: string(e.Node), Cause: health.CauseFailing, Evidence: evidence, Over: true, Times: 1}))
	}
	all = healthreport.Merge(all)
	for i, n := range all {
		id := topology.NodeID(n.Node)
		if _, inRoster := s.Node(id); !inRoster {
			all[i] = healthreport.WithState(api.SickGone, n) // the node has left the cluster
		} else if _, ejected := p.Ejection(n.Role, id); ejected {
			all[i] = healthreport.WithState(api.SickOut, n) // the node is ejected
		}
	}
	return all
}

// isEjectedAndReplaced reports whether node id is ejected from a role, and another node that is not ejected serves that
// role.
func isEjectedAndReplaced(s *state.State, p state.Pipeline, all []api.SickNode, role string, id topology.NodeID) bool {
	isEjected := func(id topology.NodeID) bool {
		return slices.ContainsFunc(all, func(n api.SickNode) bool { return n.Role == role && n.Node == string(id) && n.State == api.SickOut })
	}
	return isEjected(id) && slices.ContainsFunc(s.Roster, func(n topology.Node) bool { return p.ServedBy(n, role) && !isEjected(n.ID) })
}

// senderFindings returns what all senders of a pipeline have found about unhealthy nodes. The findings of a sender that
// has left the roster are marked as recovered, because it can no longer update them.
func (v Survey) senderFindings(s *state.State, pipeline string) (all []api.SickNode) {
	for id, r := range v.roleReports(pipeline) {
		_, inRoster := s.Node(id)
		for _, e := range r.Edges {
			if !inRoster {
				e.Unhealthy = healthreport.MarkRecovered(e.Unhealthy)
			}
			all = append(all, e.Unhealthy...)
		}
	}
	return all
}

// describeLongWrites describes the sinks whose current write has exceeded longWriteThreshold. It returns "" if there
// are none.
func (v Survey) describeLongWrites(s *state.State, pipeline string) string {
	var texts []string
	for _, node := range s.Roster {
		for _, r := range v.Last[node.ID].Roles {
			// r.Hung is how long the role's current write has been running.
			if r.Pipeline == pipeline && r.Hung >= longWriteThreshold && v.Answered[node.ID] {
				texts = append(texts, fmt.Sprintf("a write of role %s on node %s has lasted %v", r.Role, node.ID, r.Hung.Truncate(time.Second)))
			}
		}
	}
	return strings.Join(texts, "; ")
}

// SickDisks returns the unhealthy disks of the nodes that responded, sorted by node.
func (v Survey) SickDisks() (all []api.SickDisk) {
	for _, id := range slices.Sorted(maps.Keys(v.Last)) {
		disk := v.Last[id].SickDisk
		if v.Answered[id] && disk.Cause != "" {
			all = append(all, disk)
		}
	}
	return all
}

// AwaitedDisk returns the unhealthy disk that a role is waiting for, if there is one. That is a disk which holds the
// role's state, or the response cache of a role with `remember`.
func (v Survey) AwaitedDisk(s *state.State, p state.Pipeline, role string) (api.SickDisk, bool) {
	for _, disk := range v.SickDisks() {
		id := topology.NodeID(disk.Node)
		// A shard no longer needs its disk once it has emitted all its output, and that output is acked.
		owns := func(sh state.Shard) bool { return sh.Owner.Node == id && !p.Emitted(sh) }
		if slices.ContainsFunc(p.ShardsOf(role), owns) || v.cachesResponses(p.Name, role) && storesResponseCache(s, p, id) {
			return disk, true
		}
	}
	return api.SickDisk{}, false
}

// cachesResponses reports whether any node reports that the role uses the response cache.
func (v Survey) cachesResponses(pipeline, role string) bool {
	for _, r := range v.roleReports(pipeline) {
		// Remembers is set for a role with `remember`. Past marks a report that only has the counters of earlier incarnations.
		if r.Role == role && r.Remembers && !r.Past {
			return true
		}
	}
	return false
}

// storesResponseCache reports whether the response cache that p uses is on the disk of node id.
func storesResponseCache(s *state.State, p state.Pipeline, id topology.NodeID) bool {
	switch {
	case p.Owner != "": // p belongs to a CLI command, whose node p.Owner has the cache
		return id == p.Owner
	case s.ResponseCache != nil: // The cluster-wide response cache is stored in shards
		return slices.ContainsFunc(s.ResponseCache.Shards, func(sh state.Shard) bool { return sh.Owner.Node == id })
	}
	return true // the nodes of `weir run` and `weir up` share one data directory
}

// describeCacheWaits describes the roles with `remember` that have stopped calling their program or endpoint, because an
// unhealthy disk could not store the responses.
func (v Survey) describeCacheWaits(s *state.State, p state.Pipeline) (reasons []string) {
	// Leave out the roles downstream of a lossy edge. That edge drops records when they stall, so the rest of the pipeline
	// does not wait for them.
	afterLossy := p.LossyRoles()
	for _, r := range p.Roles {
		disk, waits := v.AwaitedDisk(s, p, r.Name)
		if waits && v.cachesResponses(p.Name, r.Name) && !afterLossy[r.Name] {
			reasons = append(reasons, fmt.Sprintf("role %s cannot store its responses: %s", r.Name, disk.Text))
		}
	}
	return reasons
}
