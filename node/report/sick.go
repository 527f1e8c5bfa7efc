package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/internal/health"
	"weir/node/api"
	"weir/node/internal/healthreport"
	"weir/topology"
)

// longWrite is how long a write must have lasted for the status to name it. A busy store often takes a second or two.
const longWrite = 3 * time.Second

// sickNodes sums up what all senders, and the log, have against the nodes of a pipeline.
func (v Survey) sickNodes(s *consensus.State, p consensus.Pipeline) []api.SickNode {
	all := v.findings(s, p.Name)
	for _, e := range p.Ejected {
		// A node that cannot start a role ejects itself, so no sender may know of it. Any finding of a sender prevails over this one.
		why := cmp.Or(v.Last[e.Node].Idle[p.Name+"/"+e.Role], "weir logs "+e.Role+" says why")
		all = append(all, healthreport.FromFinding(e.Role, health.Finding{Node: string(e.Node), Cause: health.CauseFailing, Evidence: why, Over: true, Times: 1}))
	}
	all = healthreport.Merge(all)
	for i, n := range all {
		id := topology.NodeID(n.Node)
		if _, admitted := s.Node(id); !admitted {
			all[i] = healthreport.WithState(api.SickGone, n)
		} else if _, ejected := p.Ejection(n.Role, id); ejected {
			all[i] = healthreport.WithState(api.SickOut, n)
		}
	}
	return all
}

// replaced reports whether a node is out of a role, and the role has another node that is not.
func replaced(s *consensus.State, p consensus.Pipeline, all []api.SickNode, role string, id topology.NodeID) bool {
	isOut := func(id topology.NodeID) bool {
		return slices.ContainsFunc(all, func(n api.SickNode) bool { return n.Role == role && n.Node == string(id) && n.State == api.SickOut })
	}
	return isOut(id) && slices.ContainsFunc(s.Roster, func(n topology.Node) bool { return p.ServedBy(n, role) && !isOut(n.ID) })
}

// findings lists the findings of all senders of a pipeline.
func (v Survey) findings(s *consensus.State, pipeline string) (all []api.SickNode) {
	for id, r := range v.rolesOf(pipeline) {
		_, admitted := s.Node(id)
		for _, e := range r.Edges {
			if !admitted {
				e.Sick = healthreport.MarkRecovered(e.Sick)
			}
			all = append(all, e.Sick...)
		}
	}
	return all
}

// longWrites names the sinks whose present write has lasted long; "" means none.
func (v Survey) longWrites(s *consensus.State, pipeline string) string {
	var texts []string
	for _, node := range s.Roster {
		for _, r := range v.Last[node.ID].Roles {
			if r.Pipeline == pipeline && r.Hung >= longWrite && v.Answered[node.ID] {
				texts = append(texts, fmt.Sprintf("a write of role %s on node %s has lasted %v", r.Role, node.ID, r.Hung.Truncate(time.Second)))
			}
		}
	}
	return strings.Join(texts, "; ")
}

// SickDisks lists those of the nodes that have answered.
func (v Survey) SickDisks() (all []api.SickDisk) {
	for _, id := range slices.Sorted(maps.Keys(v.Last)) {
		disk := v.Last[id].SickDisk
		if v.Answered[id] && disk.Cause != "" {
			all = append(all, disk)
		}
	}
	return all
}

// AwaitedDisk returns the sick disk that has a role's state or its remembered answers, if there is one.
func (v Survey) AwaitedDisk(s *consensus.State, p consensus.Pipeline, role string) (api.SickDisk, bool) {
	for _, disk := range v.SickDisks() {
		id := topology.NodeID(disk.Node)
		owns := func(sh consensus.Shard) bool { return sh.Owner.Node == id && !p.Emitted(sh) }
		if slices.ContainsFunc(p.ShardsOf(role), owns) || v.remembers(p.Name, role) && keepsAnswers(s, p, id) {
			return disk, true
		}
	}
	return api.SickDisk{}, false
}

func (v Survey) remembers(pipeline, role string) bool {
	for _, r := range v.rolesOf(pipeline) {
		if r.Role == role && r.Remembers && !r.Past {
			return true
		}
	}
	return false
}

// keepsAnswers reports whether the remembered answers of a pipeline are on the disk of a node.
func keepsAnswers(s *consensus.State, p consensus.Pipeline, id topology.NodeID) bool {
	switch {
	case p.Owner != "":
		return id == p.Owner
	case s.Answers != nil:
		return slices.ContainsFunc(s.Answers.Shards, func(sh consensus.Shard) bool { return sh.Owner.Node == id })
	}
	return true // The nodes of run and up share a data directory.
}

// unstoredAnswers names the roles that make no calls, since a sick disk would not take their answers.
func (v Survey) unstoredAnswers(s *consensus.State, p consensus.Pipeline) (why []string) {
	behindLossy := p.LossyRoles()
	for _, r := range p.Roles {
		disk, waits := v.AwaitedDisk(s, p, r.Name)
		if waits && v.remembers(p.Name, r.Name) && !behindLossy[r.Name] {
			why = append(why, fmt.Sprintf("role %s cannot store its answers: %s", r.Name, disk.Text))
		}
	}
	return why
}
