package load

import (
	"cmp"
	"sync/atomic"

	"weir/node"
	"weir/sim/check"
	"weir/stream"
	"weir/topology"
)

// linkEventKinds maps the link events of package stream to the corresponding events of the history.
var linkEventKinds = [...]check.EventKind{
	stream.EventOpen: check.EventLinkOpen, stream.EventClose: check.EventLinkClose,
	stream.EventSent: check.EventSent, stream.EventGrant: check.EventGranted, stream.EventFreed: check.EventFreed,
	stream.EventAccept: check.EventLinkAccept, stream.EventEnd: check.EventLinkEnd,
	stream.EventTaken: check.EventTaken, stream.EventDone: check.EventDone, stream.EventWithdrawn: check.EventWithdrawn,
}

// Hooks returns the hooks through which a simulated node reports to the run's history, for the checks to verify later.
// They cover the node's links, sources, memory use, Raft state and dead letters.
func (w *Workload) Hooks(id topology.NodeID) *node.Hooks {
	hooks := HooksFor(w.history, id)
	hooks.Letter = func(l stream.Letter) {
		number, path, err := w.identifyRecord(l.Role, &l.Record)
		if err != nil {
			w.reportCorrupt(id, l.Role, l.Record.Body)
			return
		}
		w.history.Add(check.Event{
			Kind: check.EventLetter, Node: id, Record: number, Leaf: deadLetterID(path + ">" + l.Role), N: uint64(l.Record.Attempt),
			M: hashRecordID(l.Record.ID), Text: l.Role,
		})
	}
	return hooks
}

// HooksFor returns hooks that report to h everything that Workload.Hooks does, except for dead letters. Those can be
// identified only by the workload that produced their bodies.
func HooksFor(h *check.History, id topology.NodeID) *node.Hooks {
	var peakHeld atomic.Int64 // the most bytes of records that the node has held so far
	return &node.Hooks{
		Hooks: stream.Hooks{
			Watch:   func(e stream.Event) { recordStreamEvent(h, id, &peakHeld, &e) },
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

// recordStreamEvent translates an event of a node's links, sources or sinks, and adds it to the history.
func recordStreamEvent(h *check.History, id topology.NodeID, peakHeld *atomic.Int64, e *stream.Event) {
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
		recordPeakMemory(h, id, peakHeld, e.Held)
	case stream.EventSeen:
		h.Add(check.Event{Kind: check.EventSeen, Node: id, Record: e.Lo, N: e.Generation, M: e.Hi, Roots: uint32(e.Held)})
	default:
		l := e.Link
		l.To = cmp.Or(l.To, id) // the events of a receiver leave To empty
		linkID := h.LifeID(check.Life{Link: l, Boot: e.Boot, Generation: e.Generation})
		h.Add(check.Event{Kind: linkEventKinds[e.Kind], Node: id, Life: linkID, N: e.Lo, M: e.Hi, Again: uint32(e.Again)})
		if e.Kind == stream.EventSent {
			recordPeakMemory(h, id, peakHeld, e.Held)
		}
	}
}

// recordPeakMemory adds the bytes of records that a node holds to the history, if they are a new peak.
func recordPeakMemory(h *check.History, id topology.NodeID, peakHeld *atomic.Int64, bytes int64) {
	for peak := peakHeld.Load(); bytes > peak; peak = peakHeld.Load() {
		if peakHeld.CompareAndSwap(peak, bytes) {
			h.Add(check.Event{Kind: check.EventHeld, Node: id, N: uint64(bytes)})
		}
	}
}
