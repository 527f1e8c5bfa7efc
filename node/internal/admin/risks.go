package admin

import (
	"cmp"
	"maps"
	"slices"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/topology"
)

// This file finds the risks that `weir status` reports. A risk is a single point of failure: a machine or a zone whose
// failure alone would cost the quorum or stop a role. The functions do no I/O.

// addLocationsAndRisks adds each node's machine and zone to st, along with the resulting risks.
//
// A command such as `weir run --join` adds a temporary node to the cluster, which has the tag topology.TagCaller. Such a
// node is no risk and is ignored, because its pipeline is meant to end when the command does.
func addLocationsAndRisks(st *api.Status, s *state.State, locations map[topology.NodeID]topology.Place, paths pathTable) {
	var live []topology.Node
	zones := make(map[string]bool)
	machines := make(map[string]bool)
	for i, n := range st.Nodes {
		id := topology.NodeID(n.ID)
		loc, known := locations[id]
		st.Nodes[i].Zone = loc.Zone
		st.Nodes[i].Machine = loc.Machine
		if node, inRoster := s.Node(id); known && inRoster && n.State == "alive" && !slices.Contains(node.Tags, topology.TagCaller) {
			live = append(live, node)
			zones[loc.Zone] = true
			machines[loc.Machine] = true
		}
	}
	addIfRisky := func(risk api.Risk, wouldFail func(topology.NodeID) bool) {
		risk.Quorum = losesQuorum(st, wouldFail)
		risk.Roles = stoppedRoles(s, live, paths, wouldFail)
		if risk.Quorum || len(risk.Roles) > 0 {
			st.Risks = append(st.Risks, risk)
		}
	}
	for _, zone := range failureDomains(zones) {
		addIfRisky(api.Risk{Zone: zone}, func(id topology.NodeID) bool { return locations[id].Zone == zone })
	}
	for _, machine := range failureDomains(machines) {
		addIfRisky(api.Risk{Machine: machine}, func(id topology.NodeID) bool { return locations[id].Machine == machine })
	}
}

// failureDomains returns the non-empty names in a set of zones or machines, sorted. It returns nil if all nodes are in
// the same zone or on the same machine, because the risk is then too obvious to report.
func failureDomains(set map[string]bool) []string {
	if len(set) < 2 {
		return nil
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(set)), func(name string) bool { return name == "" })
}

// losesQuorum reports whether a majority of the voters responds at present, but would not without the nodes that
// wouldFail selects.
func losesQuorum(st *api.Status, wouldFail func(topology.NodeID) bool) bool {
	// VotersThere lists the voters that are present: they have responded, and can still vote.
	remaining := slices.DeleteFunc(slices.Clone(st.VotersThere), func(id string) bool { return wouldFail(topology.NodeID(id)) })
	majority := len(st.Voters)/2 + 1
	return len(st.VotersThere) >= majority && len(remaining) < majority
}

// stoppedRoles returns the roles, as "pipeline/role", that would stop without the nodes that wouldFail selects. Those are
// all nodes of the role, or all relays that can connect it to an upstream role. A tap with r.Put set is left out, since
// any node can accept its records from `weir put`.
func stoppedRoles(s *state.State, nodes []topology.Node, paths pathTable, wouldFail func(topology.NodeID) bool) (roles []string) {
	survivors := slices.DeleteFunc(slices.Clone(nodes), func(n topology.Node) bool { return wouldFail(n.ID) })
	for _, p := range s.Pipelines {
		serving := func(among []topology.Node, role string) []topology.Node {
			return slices.DeleteFunc(slices.Clone(among), func(n topology.Node) bool { return !p.ServedBy(n, role) })
		}
		losesLastRelay := func(e topology.Edge) bool {
			from, to := serving(survivors, e.From), serving(survivors, e.To)
			return !paths.connectsAny(from, to, survivors) && paths.connectsAny(from, to, nodes)
		}
		for _, r := range p.Roles {
			losesLastNode := len(serving(survivors, r.Name)) == 0 && len(serving(nodes, r.Name)) > 0
			if !r.Put && losesLastNode || slices.ContainsFunc(p.Graph.In(r.Name), losesLastRelay) {
				roles = append(roles, p.Name+"/"+r.Name)
			}
		}
	}
	return roles
}

// A pathTable holds the reports of the nodes, for the network paths in them.
type pathTable map[topology.NodeID]report.Node

// isDirect reports whether two nodes reach each other without a relay, as far as either knows.
func (t pathTable) isDirect(a, b topology.NodeID) bool {
	toB, toA := t[a].Paths[b], t[b].Paths[a]
	return cmp.Or(toB.Relay, toA.Relay) == "" && !toB.Missing && !toA.Missing
}

// connectsAny reports whether a node of from reaches a node of to, directly or through one of relays.
func (t pathTable) connectsAny(from, to, relays []topology.Node) bool {
	reachesAny := func(a topology.Node, peers []topology.Node) bool {
		return slices.ContainsFunc(peers, func(b topology.Node) bool { return t.isDirect(a.ID, b.ID) })
	}
	canRelay := func(n topology.Node) bool { return !t[n.ID].NoRelay && reachesAny(n, from) && reachesAny(n, to) }
	return slices.ContainsFunc(from, func(n topology.Node) bool { return reachesAny(n, to) }) || slices.ContainsFunc(relays, canRelay)
}

// voterPathRisks returns a risk for each pair of responsive voters that has no direct network path.
func voterPathRisks(voters []topology.NodeID, survey report.Survey) (risks []api.Risk) {
	voters = slices.DeleteFunc(slices.Sorted(slices.Values(voters)), func(id topology.NodeID) bool { return !survey.Answered[id] })
	for i, a := range voters {
		for _, b := range voters[i+1:] {
			toB, toA := survey.Last[a].Paths[b], survey.Last[b].Paths[a]
			isMissing := toB.Missing && toA.Missing // One end alone may be looking for an earlier incarnation.
			if relay := cmp.Or(toB.Relay, toA.Relay); relay != "" || isMissing {
				risks = append(risks, api.Risk{Voters: []string{string(a), string(b)}, Relay: string(relay)})
			}
		}
	}
	return risks
}
