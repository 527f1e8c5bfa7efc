// Package why finds the bottleneck of a pipeline, for `weir why` and `weir top`. It is pure: it takes samples from the
// nodes, and returns measurements and a diagnosis in plain sentences.
//
// Backpressure makes the bottleneck visible. Roles upstream of it are blocked, roles downstream of it are idle, and the
// bottleneck itself is busy:
//
//	tap ──────> parse ──────> enrich ──────> sink
//	blocked     blocked       busy           idle
//
// If records are waiting and no role is busy, something else is holding them back: a pause, a retry, a key that most
// records share, memory or the network. measure.go computes the load from the samples, and rules.go has the rules that
// interpret it.
package why

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/topology"
)

// Window is the duration of a Sample, and is unrelated to the windows of links or aggregates. It is long compared to a
// batch of records, and short for a person who is waiting.
const Window = 500 * time.Millisecond

// Sample is the activity of one node during a Window, given by its reports at the start and at the end.
type Sample struct {
	Before   report.Node   `json:"before"`
	After    report.Node   `json:"after"`
	Took     time.Duration `json:"took"`      // time from Before to After, on the node's clock
	CPUs     int           `json:"cpus"`      // number of CPUs of its machine
	CPU      float64       `json:"cpu"`       // how many CPUs the node and its programs used
	CPUSpent bool          `json:"cpu_spent"` // the CPUs were saturated: the node and its programs could not have had more CPU time
}

// Explain returns the load and the bottleneck of the named pipeline, or of all pipelines if pipelineName is empty.
func Explain(s *state.State, samples map[topology.NodeID]Sample, pipelineName string) api.Why {
	// Limits has one bottleneck diagnosis (api.Limit) for each pipeline.
	out := api.Why{Limits: []api.Limit{}, Roles: []api.RoleLoad{}, Edges: []api.EdgeLoad{}, Nodes: []api.NodeLoad{}}
	out.Unhealthy = make(map[string][]api.SickNode) // unhealthy nodes
	out.NoCopy = make(map[string][]string)          // warnings about under-replicated state
	// A Survey derives a pipeline's status from the latest report of each node (Last), and from which nodes have responded
	// (Answered). Here those are the nodes that have supplied a sample, with their reports at its end.
	survey := report.Survey{Last: make(map[topology.NodeID]report.Node), Answered: make(map[topology.NodeID]bool)}
	for _, id := range slices.Sorted(maps.Keys(samples)) {
		latest := samples[id].After
		survey.Last[id], survey.Answered[id] = latest, true
		out.Nodes = append(out.Nodes, api.NodeLoad{
			// Held is the memory that records occupy, and Memory is the node's budget for them.
			ID: string(id), CPU: samples[id].CPU, RSSBytes: latest.RSS, HeldBytes: latest.Held, MemoryBytes: latest.Memory,
		})
	}
	slices.SortStableFunc(out.Nodes, func(a, b api.NodeLoad) int { return cmp.Compare(b.CPU, a.CPU) })
	out.SickDisks = survey.SickDisks()
	unresponsive := slices.DeleteFunc(slices.Clone(s.Roster), func(n topology.Node) bool { return survey.Answered[n.ID] })
	for _, n := range unresponsive {
		out.Silent = append(out.Silent, string(n.ID))
	}
	for _, p := range s.Pipelines {
		if pipelineName != "" && p.Name != pipelineName {
			continue
		}
		load := measureLoad(p, samples)
		// Processors are the HTTP workers that have registered with the cluster to process jobs.
		load.roster, load.unresponsive, load.processors = s.Roster, unresponsive, s.Processors
		for _, r := range load.allRoles {
			r.disk, _ = survey.AwaitedDisk(s, p, r.Name) // an unhealthy disk that the role is waiting for
		}
		status := survey.Pipeline(s, p, nil)
		if len(status.NoCopy) > 0 {
			out.NoCopy[p.Name] = status.NoCopy
		}
		// Keep the nodes that are still unhealthy. Over is true of those that have recovered or left.
		if unhealthy := slices.DeleteFunc(slices.Clone(status.Unhealthy), api.SickNode.Over); len(unhealthy) > 0 {
			out.Unhealthy[p.Name] = unhealthy
			load.markUnhealthy(unhealthy)
		}
		// Find the bottleneck, and then amend the diagnosis with other causes: jq filters that weir could not compile and has to
		// interpret, voters with slow disks, taps that lag, and waiting jobs.
		diagnosis := withLags(attributeToSlowVoters(load.withSlowJQHint(load.findBottleneck(status)), s, p, samples), status)
		diagnosis = withLongestFile(withBacklog(diagnosis, p.Jobs), status.LongestFile)
		if status.FinishingRecords > 0 {
			diagnosis.Text += " It is still finishing " + api.Plural(status.FinishingRecords, "record") + "."
		}
		for _, r := range status.RejectedRequests {
			diagnosis.Text += " Tap " + r.Role + " has " + r.Text + "."
		}
		diagnosis.Pipeline, diagnosis.PublicReason = p.Name, status.PublicReason
		out.Limits = append(out.Limits, diagnosis)
		// List the bottleneck first, and then the other roles from the busiest down.
		for _, r := range load.rankedRoles(diagnosis.Role) {
			roleLag, _ := find(status.RoleLags, func(l api.RoleLag) bool { return l.Role == r.Name }) // Only a tap has a lag.
			out.Roles = append(out.Roles, api.RoleLoad{
				Pipeline: p.Name, Role: r.Name, Nodes: len(r.instances), Handlers: r.Handlers,
				Busy: r.busy(), Blocked: r.blocked(), Idle: max(1-r.busy()-r.blocked(), 0), PerSecond: r.perSecond, Lag: roleLag.Lag,
				LinesPerSecond: r.linesPerSecond,
			})
			for _, e := range r.in {
				out.Edges = append(out.Edges, e.EdgeLoad)
			}
		}
	}
	return out
}
