package check

import (
	"slices"
	"time"

	"weir/topology"
)

// controlRules checks what nodes agree on: the leader of a term, the log with its states, and the layout of an epoch.
type controlRules struct {
	c       *check
	leaders map[inLog]topology.NodeID // by term
	states  map[uint64]*Event         // by index
	log     *Event                    // the first state of a log
	epochs  map[inLog]*epochSeen
	logs    map[topology.NodeID]uint64 // which one each node follows
	pending []*Event                   // elections and layouts: the state that they follow may come later at the same time
}

// inLog is a term or an epoch of a log. After a recovery the old voters may go on with theirs until they hear of the new one.
type inLog struct{ log, n uint64 }

// logBits is how many bits of an index count within its log: a recovery skips at least 2^32 indexes (consensus/state/recover.go).
const logBits = 32

// epochSeen is the links of one epoch, as the nodes report them.
type epochSeen struct {
	links map[topology.NodeID]map[uint64]bool // by node, hashes
	named map[topology.NodeID][]LinkSeen      // by node: its links as the other ends report them
}

func newControlRules(c *check) *controlRules {
	return &controlRules{
		c: c, leaders: make(map[inLog]topology.NodeID), states: make(map[uint64]*Event), epochs: make(map[inLog]*epochSeen),
		logs: make(map[topology.NodeID]uint64),
	}
}

func (r *controlRules) see(e *Event) {
	if len(r.pending) > 0 && r.pending[0].At < e.At {
		r.judge()
	}
	switch e.Kind {
	case EventElected, EventLayout:
		r.pending = append(r.pending, e)
	case EventRecovered: // Its election belongs to the new log, whose state a node that is killed at this moment never reports.
		r.pending = slices.DeleteFunc(r.pending, func(p *Event) bool { return p.Kind == EventElected && p.Node == e.Node })
	case EventState:
		r.logs[e.Node] = e.State.Index >> logBits
		r.state(e)
	}
}

func (r *controlRules) judge() {
	for _, e := range r.pending {
		at := inLog{r.logs[e.Node], e.N}
		if e.Kind == EventLayout {
			r.layout(e, at)
			continue
		}
		if other, ok := r.leaders[at]; ok && other != e.Node {
			r.violated("I11", e, other, "%s and %s both lead in term %d", e.Node, other, e.N)
		}
		r.leaders[at] = e.Node
	}
	r.pending = r.pending[:0]
}

func (r *controlRules) state(e *Event) {
	s := e.State
	if s.LogID == 0 {
		return // it belongs to no cluster yet
	}
	if r.log == nil {
		r.log = e
	}
	r.c.checks["I14"]++
	if s.LogID != r.log.State.LogID {
		r.violated("I14", e, r.log.Node, "%s follows another log than %s", e.Node, r.log.Node)
		return
	}
	r.c.checks["I11"]++
	first := r.states[s.Index]
	if first == nil {
		r.states[s.Index] = e
		r.voters(e)
	} else if first.State.Hash != s.Hash {
		r.violated("I11", e, first.Node, "%s and %s hold different states of index %d", e.Node, first.Node, s.Index)
	}
}

// voters checks that no ephemeral node is among the voters of a state.
func (r *controlRules) voters(e *Event) {
	r.c.countIf("I26", len(r.c.x.Ephemeral) > 0)
	for _, id := range e.State.Voters {
		if slices.Contains(r.c.x.Ephemeral, NameOf(id)) {
			r.violated("I26", e, id, "%s is ephemeral, and votes in the state of index %d", id, e.State.Index)
		}
	}
}

// layout checks that both ends of a link have it once both follow the epoch. A node without links is left out:
// its pipeline may have failed, and the epoch does not say so.
func (r *controlRules) layout(e *Event, at inLog) {
	ep := r.epochs[at]
	if ep == nil {
		ep = &epochSeen{make(map[topology.NodeID]map[uint64]bool), make(map[topology.NodeID][]LinkSeen)}
		r.epochs[at] = ep
	}
	if len(e.State.Layout) == 0 || ep.links[e.Node] != nil {
		return
	}
	r.c.checks["I12"]++
	ours := make(map[uint64]bool, len(e.State.Layout))
	for _, l := range e.State.Layout {
		ours[l.Hash] = true
		other := l.From
		if other == e.Node {
			other = l.To
		}
		ep.named[other] = append(ep.named[other], l)
		if theirs := ep.links[other]; theirs != nil && !theirs[l.Hash] {
			r.violated("I12", e, other, "in epoch %d %s has a link from %s to %s that the other end has not", e.N, e.Node, l.From, l.To)
		}
	}
	for _, l := range ep.named[e.Node] {
		if !ours[l.Hash] {
			r.violated("I12", e, l.From, "in epoch %d %s has no link from %s to %s, and the other end has", e.N, e.Node, l.From, l.To)
		}
	}
	ep.links[e.Node] = ours
}

func (r *controlRules) violated(rule string, e *Event, other topology.NodeID, format string, args ...any) {
	s := subject{nodes: []topology.NodeID{e.Node, other}, kinds: []EventKind{e.Kind}}
	r.c.violated(rule, e.At, s, format, args...)
}

func (r *controlRules) end(time.Duration) { r.judge() }
