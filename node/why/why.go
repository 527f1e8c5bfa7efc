// Package why, which programs that use weir do not need, says what limits a pipeline. It is pure: samples of the nodes go in, sentences
// come out.
//
// Backpressure makes the limit visible. The roles before it are blocked, the roles after it are idle, and the limit itself is busy:
//
//	tap ──────> parse ──────> enrich ──────> sink
//	blocked     blocked       busy           idle
//
// Where records wait and no role is busy, something holds them back: a pause, a retry, a key, memory or the network. load.go turns the
// samples into figures, and limit.go has the rules that read them.
package why

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"weir/consensus"
	"weir/node/api"
	"weir/node/report"
	"weir/topology"
)

// Window is how long a node watches itself for a Sample: long for a batch, short for a person.
const Window = 500 * time.Millisecond

// Sample is what one node did in a Window.
type Sample struct {
	Before   report.Node   `json:"before"`
	After    report.Node   `json:"after"`
	Took     time.Duration `json:"took"`      // from Before to After, by the node's clock
	CPUs     int           `json:"cpus"`      // of its machine
	CPU      float64       `json:"cpu"`       // how many of them the node and its programs used
	CPUSpent bool          `json:"cpu_spent"` // they could get no more
}

// Explain returns the figures and the limit of one pipeline; "" = of all.
func Explain(s *consensus.State, samples map[topology.NodeID]Sample, only string) api.Why {
	out := api.Why{Limits: []api.Limit{}, Roles: []api.RoleLoad{}, Edges: []api.EdgeLoad{}, Nodes: []api.NodeLoad{}}
	out.Sick = make(map[string][]api.SickNode)
	out.NoCopy = make(map[string][]string)
	survey := report.Survey{Last: make(map[topology.NodeID]report.Node), Answered: make(map[topology.NodeID]bool)}
	for _, id := range slices.Sorted(maps.Keys(samples)) {
		now := samples[id].After
		survey.Last[id], survey.Answered[id] = now, true
		out.Nodes = append(out.Nodes, api.NodeLoad{
			ID: string(id), CPU: samples[id].CPU, RSSBytes: now.RSS, HeldBytes: now.Held, MemoryBytes: now.Memory,
		})
	}
	slices.SortStableFunc(out.Nodes, func(a, b api.NodeLoad) int { return cmp.Compare(b.CPU, a.CPU) })
	out.SickDisks = survey.SickDisks()
	silent := slices.DeleteFunc(slices.Clone(s.Roster), func(n topology.Node) bool { return survey.Answered[n.ID] })
	for _, n := range silent {
		out.Silent = append(out.Silent, string(n.ID))
	}
	for _, p := range s.Pipelines {
		if only != "" && p.Name != only {
			continue
		}
		load := measure(p, samples)
		load.roster, load.silent, load.processors = s.Roster, silent, s.Processors
		for _, r := range load.all {
			r.disk, _ = survey.AwaitedDisk(s, p, r.Name)
		}
		status := survey.Pipeline(s, p, nil)
		if len(status.NoCopy) > 0 {
			out.NoCopy[p.Name] = status.NoCopy
		}
		if sick := slices.DeleteFunc(slices.Clone(status.Sick), api.SickNode.Over); len(sick) > 0 {
			out.Sick[p.Name] = sick
			load.noteSick(sick)
		}
		limit := withLags(slowVoters(load.withInterpreted(load.limit(status)), s, p, samples), status)
		limit = withBacklog(limit, p.Jobs)
		limit.Pipeline = p.Name
		out.Limits = append(out.Limits, limit)
		for _, r := range load.ranked(limit.Role) {
			tap, _ := find(status.RoleLags, func(l api.RoleLag) bool { return l.Role == r.Name })
			out.Roles = append(out.Roles, api.RoleLoad{
				Pipeline: p.Name, Role: r.Name, Nodes: len(r.parts), Handlers: r.Handlers,
				Busy: r.busy(), Blocked: r.blocked(), Idle: max(1-r.busy()-r.blocked(), 0), PerSecond: r.perSecond, Lag: tap.Lag,
			})
			for _, e := range r.in {
				out.Edges = append(out.Edges, e.EdgeLoad)
			}
		}
	}
	return out
}
