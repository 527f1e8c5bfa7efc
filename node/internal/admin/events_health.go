package admin

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/node/api"
	"weir/node/internal/healthreport"
	"weir/node/internal/peers"
)

// Each node keeps a list of recent cluster events that users can read, its eventLog. Most of these events are derived from
// the Raft log. This file adds those about unhealthy nodes.
//
// A node that sends records over links evaluates the health of the nodes that receive them. A finding (api.SickNode) is
// one of its conclusions, such as "node X is ejected from role R". Findings never enter the Raft log, so the node that
// makes one broadcasts it to all nodes.

const (
	// kindHealth is both the kind of these events and the name of the RPC that broadcasts them.
	kindHealth = "health"
	// healthDedupWindow is how long a finding produces no new event if it repeats the last one for that node and role.
	// Repeats are common, because every node that sends to an unhealthy node reports it separately.
	healthDedupWindow = time.Minute
)

// broadcastHealth sends this node's findings to all nodes in the roster, until ctx is done. A node that does not respond
// misses these events.
func (a *Admin) broadcastHealth(ctx context.Context) {
	for {
		findings := a.cfg.Runner.NextFindings(ctx)
		if ctx.Err() != nil {
			return
		}
		// AskAll sends one request to each node. Slack is extra time for timeouts while this machine is overloaded.
		peers.AskAll[struct{}](ctx, a.cfg.Peers, a.cfg.Peers.Roster(), kindHealth, findings, reportTimeout+a.cfg.Slack())
	}
}

// handleHealth records the events for a broadcast, whose findings are keyed by pipeline.
func (l *eventLog) handleHealth(_ context.Context, findings map[string][]api.SickNode) (struct{}, error) {
	for _, pipeline := range slices.Sorted(maps.Keys(findings)) {
		l.events.Add(l.health.newEvents(pipeline, findings[pipeline], l.lastIndex.Load(), time.Now())...)
	}
	return struct{}{}, nil
}

// healthDeduper tracks recent health events in order to suppress repeats. The zero value is ready to use.
type healthDeduper struct {
	mu   sync.Mutex
	last map[roleOnNode]lastFinding // guarded by mu
}

type roleOnNode struct{ pipeline, role, node string }

// lastFinding is the health state that the most recent event reported for a node in a role.
type lastFinding struct {
	state      api.SickState
	reportedAt time.Time
}

// newEvents returns an event for each finding that does not repeat one from the last healthDedupWindow. Every event
// carries a Raft log index. These have no log entry, so they get index, up to which the other events have been recorded.
func (h *healthDeduper) newEvents(pipeline string, findings []api.SickNode, index uint64, now time.Time) (events []api.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.last == nil {
		h.last = make(map[roleOnNode]lastFinding)
	}
	maps.DeleteFunc(h.last, func(_ roleOnNode, last lastFinding) bool { return now.Sub(last.reportedAt) >= healthDedupWindow })
	for _, finding := range findings {
		// SickOut means that a node is ejected. SickMoving means the same, except that the node still owns slots of a keyed edge.
		// Such a node passes through both states each time that it is probed, so merge them to avoid two events.
		if finding.State == api.SickMoving {
			finding = healthreport.WithState(api.SickOut, finding)
		}
		if key := (roleOnNode{pipeline, finding.Role, finding.Node}); h.last[key].state != finding.State {
			h.last[key] = lastFinding{finding.State, now}
			events = append(events, api.Event{Index: index, Time: now, Kind: kindHealth, Name: pipeline, Text: finding.Text, PublicText: finding.PublicText()})
		}
	}
	return events
}
