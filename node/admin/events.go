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
	"weir/internal/base/wait"
	"weir/internal/jobs"
	"weir/internal/jobs/queue"
	"weir/node/api"
	"weir/node/peers"
	"weir/topology"
)

// eventsMax is how many events a node keeps: about a day of a quiet cluster, and 300 KiB.
const eventsMax = 1024

// eventsPause is how long a client hears nothing while nothing changes. Proxies end a connection that is silent for a minute.
const eventsPause = 10 * time.Second

// jobEventsEvery is how often the jobs are compared for a client that asks for their events.
const jobEventsEvery = 100 * time.Millisecond

// eventLog keeps the last changes of the cluster as events, in the order of the log, and sends them to clients.
type eventLog struct {
	self   topology.Node
	log    *consensus.Consensus
	events *peers.Journal[api.Event]
	index  atomic.Uint64 // The journal has the events of the log up to this entry.
	health healthNews
}

// watch adds the events of each new State until ctx is done.
func (l *eventLog) watch(ctx context.Context, before *consensus.State) error {
	current := false                                 // the log knows this start of the node, so changes are new and not replayed: they get a time
	_ = wait.Until(ctx, l.log.Changed, func() bool { // the end of ctx is no error
		now := l.log.State()
		self, _ := now.Node(l.self.ID)
		current = current || self.Boot == l.self.Boot || l.log.IsLeader()
		events := eventsBetween(before, now)
		for i := range events {
			if current {
				events[i].Time = time.Now()
			}
		}
		l.events.Add(events...)
		l.index.Store(now.Index)
		before = jobs.StripJobs(now)
		return false
	})
	return nil
}

// eventsBetween returns the changes from one State to a later one, without times. It is pure.
func eventsBetween(old, now *consensus.State) (es []api.Event) {
	add := func(kind, name, text string, args ...any) {
		es = append(es, api.Event{Index: now.Index, Kind: kind, Name: name, Text: fmt.Sprintf(text, args...)})
	}
	if now.Began != old.Began {
		add("log", "", "was recovered with the vote of %s", join(now.Voters))
	}
	if r := now.Rotation; r.Step != old.Rotation.Step {
		add("secret", "", "changes from that of cluster %s to that of cluster %s: %s", r.From, r.To, r.Phase)
	}
	if now.Term > old.Term {
		reason := ""
		if n := len(now.Recent); n > 0 && now.Recent[n-1].Reason != "" {
			reason = ": " + now.Recent[n-1].Reason
		}
		add("leader", string(now.Leader), "leads in term %d%s", now.Term, reason)
	}
	if !slices.Equal(old.Voters, now.Voters) {
		add("voters", "", "vote: %s", join(now.Voters))
	}
	for _, is := range now.Roster {
		was, known := old.Node(is.ID)
		switch {
		case !known:
			add("node", string(is.ID), "joined at %s with %s", is.Addr, cmp.Or(strings.Join(is.Roles, ", "), "no role"))
		case was.Boot != is.Boot:
			add("node", string(is.ID), "started again, at %s", is.Addr)
		case was.Addr != is.Addr:
			add("node", string(is.ID), "moved to %s", is.Addr)
		}
	}
	for _, was := range old.Roster {
		switch _, stays := now.Node(was.ID); {
		case stays, now.GaveUp(was.ID): // the latter is an event of its own
		case now.HasLeft(was.ID, was.Boot):
			add("node", string(was.ID), "left")
		default:
			add("node", string(was.ID), "is gone")
		}
	}
	for _, d := range now.Departed {
		if now.GaveUp(d.ID) && !old.GaveUp(d.ID) {
			add("node", string(d.ID), "was evicted")
		}
	}
	for _, was := range old.Pipelines {
		if _, stays := now.Pipeline(was.Name); !stays {
			add("pipeline", was.Name, "is removed")
		}
	}
	for _, is := range now.Pipelines {
		was, known := old.Pipeline(is.Name)
		if !known {
			add("pipeline", is.Name, "is new: %s", oneLine(is.Graph))
			continue
		}
		pipelineChanges(was, is, func(name, text string, args ...any) { add("pipeline", name, text, args...) })
		for _, e := range is.Ejected {
			if _, already := was.Ejection(e.Role, e.Node); !already {
				add("node", string(e.Node), "hands its share of %s/%s to other nodes, until its next probe", is.Name, e.Role)
			}
		}
		claimChanges(was, is, func(name, text string, args ...any) { add("claim", name, text, args...) })
	}
	for _, name := range availableOnlyIn(now, old) {
		add("processor", name, "is available")
	}
	for _, name := range availableOnlyIn(old, now) {
		add("processor", name, "is away")
	}
	return es
}

// availableOnlyIn names the processors that are available in s, but not in other.
func availableOnlyIn(s, other *consensus.State) (names []string) {
	for _, p := range s.Processors {
		i, known := slices.BinarySearchFunc(other.Processors, p, consensus.Processor.Compare)
		if p.AwayMS == 0 && (!known || other.Processors[i].AwayMS != 0) {
			names = append(names, p.Name+"/"+p.ID)
		}
	}
	return names
}

func pipelineChanges(was, is consensus.Pipeline, add func(name, text string, args ...any)) {
	if was.Version != is.Version {
		add(is.Name, "is at version %d: %s", is.Version, oneLine(is.Graph))
	}
	switch {
	case was.Failed == nil && is.Failed != nil:
		add(is.Name, "failed: %s", is.Failed.Reason)
	case was.Failed != nil && is.Failed == nil:
		add(is.Name, "runs again")
	}
	for _, run := range is.Runs.Last {
		if !slices.Contains(was.Runs.Last, run) {
			add(is.Name, "run %d: %s", run.Number, strings.TrimSuffix(string(run.State)+": "+run.Reason, ": "))
		}
	}
	if was.Paused != is.Paused {
		add(is.Name, "%s", pauseText[is.Paused])
	}
	for _, role := range union(was.PausedRoles, is.PausedRoles) {
		before, after := slices.Contains(was.PausedRoles, role), slices.Contains(is.PausedRoles, role)
		if before != after {
			add(is.Name+"/"+role, "%s", pauseText[after])
		}
	}
	if !was.Removed && is.Removed {
		add(is.Name, "is being removed")
	}
	if !was.Leaving.IsZero() && is.Leaving.IsZero() {
		add(is.Name, "all that version %d lacks has ended", is.Version)
	}
}

var pauseText = map[bool]string{true: "is paused", false: "goes on"}

// claimChanges tells which node reads a partition, and how far it is read.
func claimChanges(was, is consensus.Pipeline, add func(name, text string, args ...any)) {
	for _, c := range is.Retired.Claims {
		if _, known := was.Claim(c.Role, c.Partition); known {
			add(is.Name+"/"+c.Role, "%s is retired, since its input is gone", c.Partition)
		}
	}
	for _, c := range is.Claims {
		name := is.Name + "/" + c.Role
		before, known := was.Claim(c.Role, c.Partition)
		switch {
		case (!known || before.Holder != c.Holder || before.Boot != c.Boot) && c.Holder != "":
			add(name, "%s reads %s, claim %d", c.Holder, c.Partition, c.Number)
		case known && before.Holder != "" && c.Holder == "":
			add(name, "nobody reads %s", c.Partition)
		}
		role, _ := is.Role(c.Role)
		goesOn := before.Delivered || role.Kind == topology.KindWhole // A further run reads only what is new, and a state keeps its position.
		if known && before.Gen != 0 && before.Gen != c.Gen && !goesOn {
			add(name, "%s is read from its start again", c.Partition)
		}
		if c.Done && !before.Done {
			add(name, "%s is read to its end", c.Partition)
		}
	}
}

func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

func oneLine(g topology.Graph) string { return strings.ReplaceAll(g.String(), "\n", "; ") }

func join(ids []topology.NodeID) string {
	var texts []string
	for _, id := range ids {
		texts = append(texts, string(id))
	}
	return strings.Join(texts, ", ")
}

// eventsAfter says which events are asked for.
type eventsAfter struct {
	After  uint64 `header:"Last-Event-ID" doc:"only the events after this one: a browser that reconnects says so by itself"`
	Follow bool   `query:"follow" default:"true" doc:"go on with the events that come"`
	Jobs   bool   `query:"jobs" doc:"also each job that is accepted or ends from now on; these events have no id, and are not kept"`
}

// eventIDs is the range of the ids of one log's events.
const eventIDs = 1 << 40

// firstEventID is added to an event's index to give its id, so that the id of another cluster's event is not taken for one of
// this log. Ids stay below 2^53, which JavaScript holds exactly.
func firstEventID(s *consensus.State) uint64 { return eventIDs + s.LogID%(1<<52) }

// heard returns the index up to which a client has the events of this log.
func (in *eventsAfter) heard(s *consensus.State) uint64 {
	switch first := firstEventID(s); {
	case in.After >= first && in.After < first+eventIDs:
		return in.After - first
	case in.After <= s.Index: // an event's index, which earlier releases sent as its id
		return in.After
	}
	return 0
}

// serve sends the events that this node keeps, and those that come.
func (l *eventLog) serve(ctx context.Context, in *eventsAfter, send api.SendEvent[api.Event]) error {
	events, _, next, more := l.events.After(0)
	told, alive := l.log.State(), time.Tick(eventsPause)
	if !in.Jobs {
		told = nil // It would keep its backlog alive.
	}
	heard := sync.OnceValue(func() uint64 { return in.heard(l.log.State()) }) // at the first event: the node has a log then
	for {
		for i, e := range events {
			id := strconv.FormatUint(firstEventID(l.log.State())+e.Index, 10)
			if i+1 < len(events) && events[i+1].Index == e.Index {
				id = "" // who reconnects between the events of one entry gets them all
			}
			// An event of health may come after the client has heard of its entry.
			if e.Index < heard() || e.Index == heard() && e.Kind != kindHealth {
				continue
			}
			if err := send(id, &e); err != nil {
				return err
			}
		}
		if !in.Follow {
			return nil
		}
		var look <-chan time.Time
		if in.Jobs {
			look = time.After(jobEventsEvery)
			now := l.log.State()
			for _, e := range queue.Events(told, now) {
				if err := send("", &e); err != nil {
					return err
				}
			}
			told = now
		}
		select {
		case <-more:
		case <-look:
		case <-alive:
			if err := send("", nil); err != nil {
				return err
			}
		case <-ctx.Done():
			return nil
		}
		events, _, next, more = l.events.After(next)
	}
}
