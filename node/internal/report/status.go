package report

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/gossip"
	"weir/node/api"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/topology"
)

// Survey is the result of polling all nodes for their reports. The replicated state says what should run where, and the
// reports say what is actually happening. The methods of Survey combine the two.
type Survey struct {
	Last     map[topology.NodeID]Node // the latest report of each node, including dead ones
	Answered map[topology.NodeID]bool // the nodes that responded to this poll, whose reports are fresh
}

// roleReports iterates over the reports of a pipeline's roles, together with their nodes, in node order.
func (v Survey) roleReports(pipeline string) iter.Seq2[topology.NodeID, Role] {
	return func(yield func(topology.NodeID, Role) bool) {
		for _, id := range slices.Sorted(maps.Keys(v.Last)) {
			for _, r := range v.Last[id].Roles {
				if r.Pipeline == pipeline && !yield(id, r) {
					return
				}
			}
		}
	}
}

// Status returns the status of the cluster, as `weir status` displays it. members is the gossip membership and quorum
// the quorum state, both as seen by node self.
func (v Survey) Status(s *state.State, self topology.NodeID, members []gossip.Member, quorum bool) api.Status {
	// VotersThere lists the available voters.
	st := api.Status{
		Node: string(self), Epoch: s.Epoch, Term: s.Term, Quorum: quorum,
		Leader: string(s.Leader), Voters: []string{}, VotersThere: v.Voters(s), Elections: []api.Election{},
		Nodes: v.nodeStatus(s, self, members), Edges: v.edgeStatus(s), Roles: v.Roles(s), Pipelines: []api.Pipeline{}, SickDisks: v.SickDisks(),
	}
	for _, id := range s.Voters {
		st.Voters = append(st.Voters, string(id))
	}
	for _, e := range s.Recent { // the latest elections
		st.Elections = append(st.Elections, api.Election{Term: e.Term, Leader: string(e.Leader), CommittedMS: e.CommittedMS, Reason: e.Reason})
	}
	for _, p := range s.Pipelines {
		var unreachable []string
		if !quorum { // without a leader, nothing removes dead nodes from the roster
			// Consider only the roles whose acks the taps wait for. Those downstream of a lossy edge cannot block the pipeline,
			// because the edge drops records.
			needed, _ := splitLossy(p.WithDraining())
			for _, role := range UnreachableRoles(s, needed, v.Answered) { // roles none of whose nodes responded
				unreachable = append(unreachable, fmt.Sprintf("no node of role %s responds", role))
			}
		}
		st.Pipelines = append(st.Pipelines, v.Pipeline(s, p, unreachable))
	}
	return st
}

// Voters returns the voters that responded and can still vote. A node that has lost its Raft state responds under the
// same node ID, but no longer reports the Raft server ID under which s.Servers lists it, and so has lost its vote.
func (v Survey) Voters(s *state.State) []string {
	voters := []string{}
	for _, server := range s.Servers {
		if id := server.Node(); v.Answered[id] && v.Last[id].Server == server {
			voters = append(voters, string(id))
		}
	}
	slices.Sort(voters)
	return voters
}

// nodeStatus lists the nodes in the roster, and the members that only gossip knows, sorted by ID.
func (v Survey) nodeStatus(s *state.State, self topology.NodeID, memberList []gossip.Member) []api.Node {
	members := make(map[topology.NodeID]gossip.Member)
	listed := make(map[topology.NodeID]topology.Node)
	for _, m := range memberList {
		members[m.ID] = m
		// A CLI command such as `weir run --join` joins the cluster as a temporary node, which has the tag TagCaller. Omit such
		// a node once it has left, or the list would grow with every command.
		isExitedCLI := m.State == gossip.StateLeft && slices.Contains(m.Tags, topology.TagCaller)
		departed := m.State == gossip.StateDead || m.State == gossip.StateLeft && slices.Contains(m.Tags, topology.TagEphemeral)
		declaredLost := departed && s.GaveUp(m.ID) // the cluster has stopped waiting for the node, as after `weir cluster evict`
		if !isExitedCLI && !declaredLost {
			listed[m.ID] = topology.Node{ID: m.ID, Addr: m.Addr, Roles: m.Roles, Tags: m.Tags}
		}
	}
	for _, node := range s.Roster {
		listed[node.ID] = node
	}
	nodes := make([]api.Node, 0, len(listed))
	for id, node := range listed {
		last := v.Last[id]
		out := api.Node{
			ID: string(id), Addr: node.Addr, Roles: v.rolesOfNode(s, node), Tags: node.Tags, State: "alive",
			Voter: s.IsVoter(id), Leader: s.Leader == id, Version: members[id].Version,
			// last.Held is the memory of unacked records, and last.Idle says why assigned roles are not running.
			PID: last.PID, CPUSeconds: last.CPU, RSSBytes: last.RSS, HeldBytes: last.Held, MemoryBytes: last.Memory,
			NotRunning: last.Idle, NotRunningCodes: last.IdleCodes,
		}
		if m, ok := members[id]; ok && id != self {
			out.State = string(m.State)
		}
		_, inRoster := s.Node(id)
		serverID, _ := s.Server(id)
		// A voter that has restarted without its Raft state reports a different server ID.
		out.VoteLost = v.Answered[id] && serverID != "" && serverID != last.Server
		switch {
		case out.State != "alive":
		case inRoster && !v.Answered[id]:
			out.State = "suspect" // gossip has not declared it dead, or has not seen it since this node started
		case last.Draining:
			out.State = "draining"
		}
		nodes = append(nodes, out)
	}
	slices.SortFunc(nodes, func(a, b api.Node) int { return strings.Compare(a.ID, b.ID) })
	return nodes
}

// Roles returns the status of each role on each node in the roster, in graph order.
func (v Survey) Roles(s *state.State) []api.Role {
	all := []api.Role{}
	for _, p := range s.Pipelines {
		full := p.WithDraining() // includes removed roles that still have records in flight
		for _, name := range full.Graph.Roles() {
			role, _ := full.Role(name)
			for _, node := range s.Roster {
				for _, r := range v.Last[node.ID].Roles {
					// Past marks a report that only has the counters of the role's earlier incarnations.
					if r.Past || r.Pipeline != p.Name || r.Role != name {
						continue
					}
					// Ahead is set for a sink that may have stored the results of records beyond their tap's checkpoint. Halted is set for
					// a slow role that starts no new calls, and CallWait is how long a stopping node would wait for a call in progress.
					out := api.Role{
						Pipeline: p.Name, Role: name, Kind: string(role.Kind), Node: string(node.ID),
						Handlers: r.Times.Handlers, BusySeconds: r.Times.Busy.Seconds(),
						BlockedSeconds: r.Times.Blocked.Seconds(), IdleSeconds: r.Times.Idle.Seconds(), RecordsTotal: r.Handled,
						Halted: r.Halted, Ahead: r.Ahead, CallWaitMS: r.CallWait.Milliseconds(),
					}
					if v.Answered[node.ID] {
						out.LinesPerSecond = r.LinesPerSecond
					}
					// Taps and sinks have no handlers. They count their records in Records instead of Handled.
					if r.Tap || role.Kind == topology.KindSink {
						out.RecordsTotal = r.Records
					}
					all = append(all, out)
				}
			}
		}
	}
	return all
}

// edgeStatus adds up the senders' reports for each edge, in graph order.
func (v Survey) edgeStatus(s *state.State) []api.Edge {
	sums := []api.Edge{}
	for _, p := range s.Pipelines {
		full := p.WithDraining()
		for _, edge := range full.Graph.Edges {
			sum := Edge{Edge: api.Edge{Pipeline: p.Name, From: edge.Source(), To: edge.To}, Latency: make(map[int]uint64)}
			if key, ok := full.Key(edge); ok {
				sum.Key, sum.Slots = key.String(), make(map[string]int)
				for _, node := range p.OwnersOf(edge.To, s.Roster) { // the owner of each slot
					sum.Slots[string(node)]++
				}
			}
			for id, r := range v.Last {
				_, inRoster := s.Node(id)
				for _, role := range r.Roles {
					for _, e := range role.Edges {
						if e.Pipeline == sum.Pipeline && e.From == sum.From && e.To == sum.To {
							sum.merge(e, inRoster) // A node outside the roster contributes only its cumulative counters, and no gauges.
						}
					}
				}
			}
			var latency [datapath.LatencyBuckets]uint64
			for i, n := range sum.Latency {
				if i >= 0 && i < len(latency) { // a newer release may report more buckets
					latency[i] = n
				}
			}
			sum.P99US = int64(send.Quantile(&latency, 0.99)) // the 99th percentile of the latency, in microseconds
			sum.CompressionRatio = float64(sum.BatchBytesTotal) / float64(max(sum.WireBytesTotal, 1))
			sums = append(sums, sum.Edge)
		}
	}
	return sums
}

// UnreachableRoles returns the unreachable roles of p: those that some node in the roster serves, but none that responded.
func UnreachableRoles(s *state.State, p topology.Pipeline, responded map[topology.NodeID]bool) (roles []string) {
	for _, r := range p.Roles {
		runsRole := func(n topology.Node) bool { return p.ServedBy(n, r.Name) }
		if slices.ContainsFunc(s.Roster, runsRole) &&
			!slices.ContainsFunc(s.Roster, func(n topology.Node) bool { return responded[n.ID] && runsRole(n) }) {
			roles = append(roles, r.Name)
		}
	}
	return roles
}

// Unserved describes the roles of p that no node in the roster serves. If nodes are configured with the role but lack a
// tag that it needs, the description names the tag.
func Unserved(s *state.State, p topology.Pipeline) (roles []string) {
	for _, r := range p.Roles {
		if r.Put {
			continue // Clients push this tap's records with `weir put`, through any node, so no node serves it.
		}
		// Serves checks only that a node is configured with the role. ServedBy also checks the node's tags.
		isListed := slices.ContainsFunc(s.Roster, func(n topology.Node) bool { return n.Serves(p.Name, r.Name) })
		switch {
		case slices.ContainsFunc(s.Roster, func(n topology.Node) bool { return p.ServedBy(n, r.Name) }):
		case isListed:
			roles = append(roles, fmt.Sprintf("role %s with --tag %s", r.Name, strings.Join(r.Needs, " --tag ")))
		// The Raft log has the role's definition (Spec), so any node that was started with --allow-exec could serve the role.
		case r.Spec != "":
			roles = append(roles, fmt.Sprintf("role %s with %s", r.Name, strings.Join(append([]string{"--allow-exec"}, r.Needs...), " --tag ")))
		default:
			roles = append(roles, "role "+r.Name)
		}
	}
	return roles
}
