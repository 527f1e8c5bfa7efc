package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/recent"
	"weir/internal/base/wait"
	"weir/internal/jobs"
	"weir/node/api"
	"weir/node/internal/jobserver/queue"
	"weir/topology"
)

// maxEvents is the number of events that a node retains. That is about 300 KiB, or a day of a quiet cluster.
const maxEvents = 1024

// eventKeepAliveInterval is the time between keepalives on an event stream. Proxies close connections that are idle for
// a minute.
const eventKeepAliveInterval = 10 * time.Second

// jobPollInterval is how often jobs are checked for changes on behalf of a client that requested job events.
const jobPollInterval = 100 * time.Millisecond

// eventLog backs `weir events` and GET /v1/events. It retains a human-readable history of recent cluster changes in
// Raft log order, and streams it to clients. Events are not replicated: each node derives them by comparing successive
// versions of the replicated state.
type eventLog struct {
	self      topology.Node
	raft      *consensus.Consensus
	events    *recent.Values[api.Event] // ring buffer of the newest maxEvents events
	lastIndex atomic.Uint64             // Raft index up to which events have been recorded
	health    healthDeduper             // suppresses repeated events about unhealthy nodes
}

// watchState records the events for each state change after prev, until ctx is done.
func (l *eventLog) watchState(ctx context.Context, prev *state.State) error {
	// After a start, the node first learns of old changes. The time at which those happened is unknown, so their events get no
	// timestamp. The node has caught up once the roster lists its current boot number, or once it is the leader.
	caughtUp, startedAt := false, time.Now()
	_ = wait.Until(ctx, l.raft.Changed, func() bool { // cancellation is not an error
		cur := l.raft.State()
		self, _ := cur.Node(l.self.ID)
		isAdmitted := self.Boot == l.self.Boot
		events := eventsBetween(prev, cur)
		for i := range events {
			e := &events[i]
			isOwnAdmission := isAdmitted && e.Kind == "node" && e.Name == string(l.self.ID)
			switch {
			// The election history comes from other nodes, possibly late, and has the times of old elections.
			case e.IsHistory && (!caughtUp || e.Time.Before(startedAt)):
			case caughtUp || isOwnAdmission:
				e.Time = time.Now()
			}
		}
		caughtUp = caughtUp || isAdmitted || l.raft.IsLeader()
		l.events.Add(events...)
		l.lastIndex.Store(cur.Index)
		prev = jobs.StripJobs(cur) // drop the jobs, so that prev does not pin a large backlog in memory
		return false
	})
	return nil
}

// quotedError marks the part of an event's text that needs a token.
type quotedError string

// eventsBetween returns the events that describe the changes from old to cur. Only elections have timestamps. It is a pure
// function.
func eventsBetween(old, cur *state.State) (events []api.Event) {
	add := func(kind, name, text string, args ...any) {
		event := api.Event{Index: cur.Index, Kind: kind, Name: name, Text: fmt.Sprintf(text, args...)}
		for i, arg := range args {
			if _, isQuoted := arg.(quotedError); isQuoted {
				args[i] = api.Withheld
			}
		}
		event.PublicText = fmt.Sprintf(text, args...)
		events = append(events, event)
	}
	// Began is the first Raft index after the latest recovery from quorum loss, so it changes with each recovery.
	if cur.Began != old.Began {
		add("log", "", "was recovered with the vote of %s", joinIDs(cur.Voters))
	}
	if r := cur.Rotation; r.Step != old.Rotation.Step { // a rotation of the cluster's secret has advanced
		add("secret", "", "changes from that of cluster %s to that of cluster %s: %s", r.From, r.To, r.Phase)
	}
	events = append(events, electionEvents(old, cur)...)
	if !slices.Equal(old.Voters, cur.Voters) {
		add("voters", "", "are now: %s", joinIDs(cur.Voters))
	}
	for _, node := range cur.Roster {
		prev, known := old.Node(node.ID)
		switch {
		case !known:
			add("node", string(node.ID), "joined at %s with %s", node.Addr, cmp.Or(strings.Join(node.Roles, ", "), "no role"))
		case prev.Boot != node.Boot:
			add("node", string(node.ID), "started again, at %s", node.Addr)
		case prev.Addr != node.Addr:
			add("node", string(node.ID), "moved to %s", node.Addr)
		}
	}
	for _, prev := range old.Roster {
		switch _, present := cur.Node(prev.ID); {
		case present, cur.GaveUp(prev.ID): // GaveUp means declared lost; such nodes are reported below
		case cur.HasLeft(prev.ID, prev.Boot):
			add("node", string(prev.ID), "left")
		default:
			add("node", string(prev.ID), "is gone")
		}
	}
	for _, d := range cur.Departed {
		if cur.GaveUp(d.ID) && !old.GaveUp(d.ID) {
			add("node", string(d.ID), "was evicted")
		}
	}
	for _, prev := range old.Pipelines {
		if _, present := cur.Pipeline(prev.Name); !present {
			add("pipeline", prev.Name, "is removed")
		}
	}
	for _, p := range cur.Pipelines {
		prev, known := old.Pipeline(p.Name)
		if !known {
			add("pipeline", p.Name, "is new: %s", formatGraph(p.Graph))
			continue
		}
		addPipelineEvents(prev, p, func(name, text string, args ...any) { add("pipeline", name, text, args...) })
		for _, e := range p.Ejected {
			if _, already := prev.Ejection(e.Role, e.Node); !already {
				add("node", string(e.Node), "hands its share of %s/%s to other nodes, until its next probe", p.Name, e.Role)
			}
		}
		addClaimEvents(prev, p, func(name, text string, args ...any) { add("claim", name, text, args...) })
	}
	for _, name := range processorsOnlyIn(cur, old) {
		add("processor", name, "is available")
	}
	for _, name := range processorsOnlyIn(old, cur) {
		add("processor", name, "is unavailable")
	}
	return events
}

// electionEvents returns an event for each election that cur knows of and old does not. These are several if the node has
// just joined or restarted. Such a node has not seen the earlier leaders disappear from the roster, so their loss is
// reported here too.
func electionEvents(old, cur *state.State) (events []api.Event) {
	add := func(kind string, node topology.NodeID, text string, at time.Time) {
		events = append(events, api.Event{Index: cur.Index, Time: at, Kind: kind, Name: string(node), Text: text, PublicText: text, IsHistory: true})
	}
	previous := old.Leader
	for i, e := range cur.Recent {
		if i > 0 {
			previous = cur.Recent[i-1].Leader
		} else if e.Term <= old.Term {
			previous = "" // old.Leader was elected later
		}
		if slices.ContainsFunc(old.Recent, func(known state.Election) bool { return known.Term == e.Term }) {
			continue
		}
		detail := ""
		if e.Reason != "" {
			detail = ": " + e.Reason
		} else if previous != "" && previous != e.Leader {
			detail = ", in place of " + string(previous)
		}
		add("leader", e.Leader, fmt.Sprintf("leads in term %d%s", e.Term, detail), time.UnixMilli(e.CommittedMS))
		_, wasListed := old.Node(e.Leader)
		_, isListed := cur.Node(e.Leader)
		if rosterShowsLoss := wasListed && !isListed; e.LeaderGone && !rosterShowsLoss {
			add("node", e.Leader, "is gone", time.Time{})
		}
	}
	return events
}

// processorsOnlyIn returns the names of the processors that are available in s but not in other. A processor is an HTTP
// endpoint that has registered itself with the cluster to do the work of a role.
func processorsOnlyIn(s, other *state.State) (names []string) {
	for _, p := range s.Processors {
		i, known := slices.BinarySearchFunc(other.Processors, p, state.Processor.Compare)
		if p.AwayMS == 0 && (!known || other.Processors[i].AwayMS != 0) { // AwayMS is 0 while a processor is reachable
			names = append(names, p.Name+"/"+p.ID)
		}
	}
	return names
}

// addPipelineEvents calls add for each change of a pipeline's version, failure, scheduled runs, pauses and removal.
func addPipelineEvents(old, cur state.Pipeline, add func(name, text string, args ...any)) {
	if old.Version != cur.Version {
		add(cur.Name, "is at version %d: %s", cur.Version, formatGraph(cur.Graph))
	}
	switch {
	case old.Failed == nil && cur.Failed != nil:
		add(cur.Name, "failed: %s", quotedError(cur.Failed.Reason))
	case old.Failed != nil && cur.Failed == nil:
		add(cur.Name, "runs again")
	}
	// Runs.Last lists the most recent runs of a pipeline that runs on a schedule.
	for _, run := range cur.Runs.Last {
		switch {
		case slices.Contains(old.Runs.Last, run):
		case run.Reason == "":
			add(cur.Name, "run %d: %s", run.Number, run.State)
		default:
			add(cur.Name, "run %d: %s: %s", run.Number, run.State, quotedError(run.Reason))
		}
	}
	if old.Paused != cur.Paused {
		add(cur.Name, "%s", pauseText[cur.Paused])
	}
	for _, role := range sortedUnion(old.PausedRoles, cur.PausedRoles) {
		before, after := slices.Contains(old.PausedRoles, role), slices.Contains(cur.PausedRoles, role)
		if before != after {
			add(cur.Name+"/"+role, "%s", pauseText[after])
		}
	}
	if !old.Removed && cur.Removed {
		add(cur.Name, "is being removed")
	}
	// Leaving holds the roles and edges that an edit has removed, until they have drained.
	if !old.Leaving.IsZero() && cur.Leaving.IsZero() {
		add(cur.Name, "has drained the roles and edges that version %d removed", cur.Version)
	}
}

// pauseText maps the new value of a paused flag to the text of its event.
var pauseText = map[bool]string{true: "is paused", false: "is resumed"}

// addClaimEvents calls add for each change of a partition's claim, which records the node that reads the partition and
// whether it has reached the end.
func addClaimEvents(old, cur state.Pipeline, add func(name, text string, args ...any)) {
	// A partition is retired when its input no longer exists.
	for _, c := range cur.Retired.Claims {
		if _, known := old.Claim(c.Role, c.Partition); known {
			add(cur.Name+"/"+c.Role, "no longer reads %s, since that input is gone", c.Partition)
		}
	}
	for _, c := range cur.Claims {
		name := cur.Name + "/" + c.Role
		prev, known := old.Claim(c.Role, c.Partition)
		switch {
		case (!known || prev.Holder != c.Holder || prev.Boot != c.Boot) && c.Holder != "":
			add(name, "reads %s on node %s", c.Partition, c.Holder)
		case known && prev.Holder != "" && c.Holder == "":
			add(name, "has no node to read %s", c.Partition)
		}
		role, _ := cur.Role(c.Role)
		// A new generation (Gen) usually means that the partition is read from the start, with two exceptions. Delivered means
		// that a scheduled run has finished with the partition, so the next run reads only new input. And the claim may belong
		// to a role with state instead of a tap. Such roles have the kind KindWhole, and retain their position.
		resumes := prev.Delivered || role.Kind == topology.KindWhole
		if known && prev.Gen != 0 && prev.Gen != c.Gen && !resumes {
			add(name, "reads %s from the beginning again", c.Partition)
		}
		if c.Done && !prev.Done {
			add(name, "has finished reading %s", c.Partition)
		}
	}
}

func sortedUnion(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// formatGraph formats a graph on a single line.
func formatGraph(g topology.Graph) string { return strings.ReplaceAll(g.String(), "\n", "; ") }

func joinIDs(ids []topology.NodeID) string {
	var texts []string
	for _, id := range ids {
		texts = append(texts, string(id))
	}
	return strings.Join(texts, ", ")
}

// eventsParams holds the parameters of GET /v1/events.
type eventsParams struct {
	After  uint64 `header:"Last-Event-ID" doc:"only the events after this one: a browser that reconnects sends it automatically"`
	Follow bool   `query:"follow" default:"true" doc:"keep streaming new events"`
	Jobs   bool   `query:"jobs" doc:"also each job that is accepted or ends from now on; these events have no id, and are not kept"`
}

// eventIDRange is how many event IDs belong to one Raft log. They start at the log's baseEventID.
const eventIDRange = 1 << 40

// baseEventID returns the offset that turns an event's Raft index into its ID. The offset depends on the log's ID, so
// that an event ID from another cluster is not mistaken for one from this log. IDs stay below 2^53, so JavaScript
// represents them exactly.
func baseEventID(s *state.State) uint64 { return eventIDRange + s.LogID%(1<<52) }

// lastSeenIndex returns the Raft index up to which the client has already received events. It returns 0 if the client's
// Last-Event-ID does not belong to this log.
func (in *eventsParams) lastSeenIndex(s *state.State) uint64 {
	switch base := baseEventID(s); {
	case in.After >= base && in.After < base+eventIDRange:
		return in.After - base
	case in.After <= s.Index: // the index of an event serves too
		return in.After
	}
	return 0
}

// serveEvents serves GET /v1/events as server-sent events. It sends the retained events that the client has not seen,
// and with in.Follow it continues with new ones. Job events are not retained; they are computed for each client by
// polling the state.
func (l *eventLog) serveEvents(ctx context.Context, in *eventsParams, send api.SendEvent[api.Event]) error {
	// Fetch all retained events. next is the cursor for the following fetch, and added is closed at the next event.
	events, _, next, added := l.events.After(0)
	lastState, keepAlive := l.raft.State(), time.Tick(eventKeepAliveInterval)
	if !in.Jobs {
		lastState = nil // do not pin the state's job backlog in memory
	}
	// lastSeen needs the ID of the Raft log, so it is evaluated only at the first event. A new node may have no log before then.
	lastSeen := sync.OnceValue(func() uint64 { return in.lastSeenIndex(l.raft.State()) })
	for {
		for i, e := range events {
			id := strconv.FormatUint(baseEventID(l.raft.State())+e.Index, 10)
			if i+1 < len(events) && events[i+1].Index == e.Index {
				id = "" // a client that reconnects in the middle of an entry gets all its events again
			}
			// Skip the events that the client has seen. Events about unhealthy nodes do not come from log entries, and just take
			// the latest Raft index when they are recorded. The client may therefore have seen that index without seeing such an
			// event, so those with the last seen index are always sent.
			if e.Index < lastSeen() || e.Index == lastSeen() && e.Kind != kindHealth {
				continue
			}
			if err := send(id, &e); err != nil {
				return err
			}
		}
		if !in.Follow {
			return nil
		}
		var poll <-chan time.Time
		if in.Jobs {
			poll = time.After(jobPollInterval)
			cur := l.raft.State()
			for _, e := range queue.Events(lastState, cur) {
				if err := send("", &e); err != nil {
					return err
				}
			}
			lastState = cur
		}
		select {
		case <-added:
		case <-poll:
		case <-keepAlive:
			if err := send("", nil); err != nil { // a nil event is a keepalive
				return err
			}
		case <-ctx.Done():
			return nil
		}
		events, _, next, added = l.events.After(next)
	}
}
