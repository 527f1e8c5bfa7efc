package load

import (
	"cmp"
	"sync/atomic"

	"weir/node"
	"weir/sim/check"
	"weir/stream"
	"weir/topology"
)

// kinds maps the events of package stream to those of the history.
var kinds = [...]check.EventKind{
	stream.EventOpen: check.EventLinkOpen, stream.EventClose: check.EventLinkClose,
	stream.EventSent: check.EventSent, stream.EventGrant: check.EventGranted, stream.EventFreed: check.EventFreed,
	stream.EventAccept: check.EventLinkAccept, stream.EventEnd: check.EventLinkEnd,
	stream.EventTaken: check.EventTaken, stream.EventDone: check.EventDone, stream.EventWithdrawn: check.EventWithdrawn,
}

// Hooks returns the hooks of a node, which add what it does to the history.
func (w *Workload) Hooks(id topology.NodeID) *node.Hooks {
	hooks := HooksFor(w.history, id)
	hooks.Letter = func(l stream.Letter) {
		number, path, err := w.origin(l.Role, &l.Record)
		if err != nil {
			w.broken(id, l.Role, l.Record.Body)
			return
		}
		w.history.Add(check.Event{
			Kind: check.EventLetter, Node: id, Record: number, Leaf: letterOf(path + ">" + l.Role), N: uint64(l.Record.Attempt),
			M: hashOf(l.Record.ID), Text: l.Role,
		})
	}
	return hooks
}

// HooksFor returns hooks that add what a node does to a history, without its dead letters.
func HooksFor(h *check.History, id topology.NodeID) *node.Hooks {
	var held atomic.Int64 // the most so far
	return &node.Hooks{
		Hooks: stream.Hooks{
			Watch:   func(e stream.Event) { noteStream(h, id, &held, &e) },
			Reached: h.Reach,
		},
		NoSync:  true,
		Elected: func(term uint64) { h.Add(check.Event{Kind: check.EventElected, Node: id, N: term}) },
		State: func(s node.StateSeen) {
			h.Add(check.Event{Kind: check.EventState, Node: id, N: s.Index, State: &check.StateSeen{
				Index: s.Index, Epoch: s.Epoch, LogID: s.LogID, Term: s.Term, Hash: s.Hash, Voters: s.Voters,
			}})
		},
		Layout: func(epoch uint64, links []topology.Link) {
			s := &check.StateSeen{Epoch: epoch}
			for _, l := range links {
				s.Layout = append(s.Layout, check.LinkSeen{Hash: h.LinkHash(l), From: l.From, To: l.To})
			}
			h.Add(check.Event{Kind: check.EventLayout, Node: id, N: epoch, State: s})
		},
	}
}

// noteStream adds an event of a node's links and sources to the history.
func noteStream(h *check.History, id topology.NodeID, held *atomic.Int64, e *stream.Event) {
	switch e.Kind {
	case stream.EventSource:
		h.Add(check.Event{Kind: check.EventSource, Node: id, Record: e.Lo, N: e.Generation, M: e.Hi, Text: e.Text})
	case stream.EventClaimed:
		h.Add(check.Event{Kind: check.EventClaimed, Node: id, Record: e.Lo, N: e.Hi})
	case stream.EventLowWater:
		h.Add(check.Event{Kind: check.EventLowWater, Node: id, Record: e.Lo, N: e.Generation, M: e.Hi, Text: e.Text})
	case stream.EventDropped:
		h.Add(check.Event{Kind: check.EventDropped, Node: id, N: e.Hi, Text: e.Link.Edge.String()})
	case stream.EventHeld:
		noteHeld(h, id, held, e.Held)
	case stream.EventSeen:
		h.Add(check.Event{Kind: check.EventSeen, Node: id, Record: e.Lo, N: e.Generation, M: e.Hi, Roots: uint32(e.Held)})
	default:
		l := e.Link
		l.To = cmp.Or(l.To, id)
		life := h.LifeID(check.Life{Link: l, Boot: e.Boot, Generation: e.Generation})
		h.Add(check.Event{Kind: kinds[e.Kind], Node: id, Life: life, N: e.Lo, M: e.Hi, Again: uint32(e.Again)})
		if e.Kind == stream.EventSent {
			noteHeld(h, id, held, e.Held)
		}
	}
}

// noteHeld adds what a node holds to the history, if that is a new maximum.
func noteHeld(h *check.History, id topology.NodeID, held *atomic.Int64, now int64) {
	for most := held.Load(); now > most; most = held.Load() {
		if held.CompareAndSwap(most, now) {
			h.Add(check.Event{Kind: check.EventHeld, Node: id, N: uint64(now)})
		}
	}
}
