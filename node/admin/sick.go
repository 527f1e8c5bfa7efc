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

// Senders judge nodes without the log, so their findings become events in another way: the sender's node announces them to all nodes.

const (
	kindHealth = "health"
	// sameNews is how long the same state of a node is no new event. Each of its senders announces it.
	sameNews = time.Minute
)

// announce tells all nodes of the roster what the senders of this node find, until ctx is done. A node that does not answer, or runs
// an older release, misses these events.
func (a *Admin) announce(ctx context.Context) {
	for {
		found := a.cfg.Runner.NextFindings(ctx)
		if ctx.Err() != nil {
			return
		}
		peers.AskAll[struct{}](ctx, a.cfg.Peers, a.cfg.Peers.Roster(), kindHealth, found, reportTimeout+a.cfg.Slack())
	}
}

// answerHealth adds the events of an announcement, which has the findings by pipeline.
func (l *eventLog) answerHealth(_ context.Context, found map[string][]api.SickNode) (struct{}, error) {
	for _, pipeline := range slices.Sorted(maps.Keys(found)) {
		l.events.Add(l.health.events(pipeline, found[pipeline], l.index.Load(), time.Now())...)
	}
	return struct{}{}, nil
}

// healthNews remembers the recent events about sick nodes. Its zero value is ready.
type healthNews struct {
	mu   sync.Mutex
	last map[placement]news
}

type placement struct{ pipeline, role, node string }

type news struct {
	state api.SickState
	at    time.Time
}

// events returns an event for each finding that is news.
func (h *healthNews) events(pipeline string, found []api.SickNode, index uint64, now time.Time) (events []api.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.last == nil {
		h.last = make(map[placement]news)
	}
	maps.DeleteFunc(h.last, func(_ placement, n news) bool { return now.Sub(n.at) >= sameNews })
	for _, n := range found {
		if n.State == api.SickMoving { // Else each probe of an owner of keys would be two events.
			n = healthreport.WithState(api.SickOut, n)
		}
		if at := (placement{pipeline, n.Role, n.Node}); h.last[at].state != n.State {
			h.last[at] = news{n.State, now}
			events = append(events, api.Event{Index: index, Time: now, Kind: kindHealth, Name: pipeline, Text: n.Text})
		}
	}
	return events
}
