package admin

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/node/api"
	"weir/node/internal/healthreport"
	"weir/node/peers"
)

// This file adds events about unhealthy ("sick") nodes to the cluster's event log, which users can read. Each sender
// evaluates the health of the nodes that it sends records to. A finding is one of its conclusions, such as "node X is
// ejected from role R". Findings never enter the Raft log, from which all other events are derived. Instead, the
// sender's node broadcasts them to all nodes.

const (
	// kindHealth is both the kind of these events and the name of the RPC that broadcasts them.
	kindHealth = "health"
	// healthDedupWindow is how long repeated findings of the same state produce no new event. Every sender to an
	// unhealthy node reports it separately.
	healthDedupWindow = time.Minute
)

// broadcastHealth sends the findings of this node's senders to all nodes in the roster, until ctx is done. A node that
// does not respond, or that runs an older release, misses these events.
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

// lastFinding is the most recent state that produced an event.
type lastFinding struct {
	state      api.SickState
	reportedAt time.Time
}

// newEvents returns an event for each finding that does not repeat one from the last healthDedupWindow. index is the
// Raft log index that the events carry.
func (h *healthDeduper) newEvents(pipeline string, findings []api.SickNode, index uint64, now time.Time) (events []api.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.last == nil {
		h.last = make(map[roleOnNode]lastFinding)
	}
	maps.DeleteFunc(h.last, func(_ roleOnNode, n lastFinding) bool { return now.Sub(n.reportedAt) >= healthDedupWindow })
	for _, n := range findings {
		// Treat SickMoving (ejected, but its keys have yet to move) as SickOut (ejected). A node that owns keys passes through
		// both states with each probe, which would otherwise produce two events.
		if n.State == api.SickMoving {
			n = healthreport.WithState(api.SickOut, n)
		}
		if key := (roleOnNode{pipeline, n.Role, n.Node}); h.last[key].state != n.State {
			h.last[key] = lastFinding{n.State, now}
			events = append(events, api.Event{Index: index, Time: now, Kind: kindHealth, Name: pipeline, Text: n.Text})
		}
	}
	return events
}
