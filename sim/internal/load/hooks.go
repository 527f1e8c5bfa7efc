package load

import (
	"cmp"
	"sync/atomic"

	"weir/node"
	"weir/sim/internal/check"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// linkEventKinds maps the link events of the data path to the corresponding events of the history. The sender reports that
// it opens or closes a link, sends, is granted credit, frees acked records, or removes nacked or canceled ones from the
// link (Withdrawn). The receiver reports that it accepts or ends a link, dequeues records (Taken) or acks them (Done).
var linkEventKinds = [...]check.EventKind{
	datapath.EventOpen: check.EventLinkOpen, datapath.EventClose: check.EventLinkClose,
	datapath.EventSent: check.EventSent, datapath.EventGrant: check.EventGranted, datapath.EventFreed: check.EventFreed,
	datapath.EventAccept: check.EventLinkAccept, datapath.EventEnd: check.EventLinkEnd,
	datapath.EventTaken: check.EventTaken, datapath.EventDone: check.EventDone, datapath.EventWithdrawn: check.EventWithdrawn,
}

// Hooks returns the hooks through which a simulated node reports to the run's history, for the checks to verify later.
// They cover the node's links, sources, memory use, Raft state and dead letters.
func (w *Workload) Hooks(id topology.NodeID) *node.Hooks {
	hooks := HooksFor(w.history, id)
	// The node calls this hook when it has created a dead letter.
	hooks.Letter = func(l stream.Letter) {
		number, path, err := w.identifyRecord(l.Role, &l.Record)
		if err != nil {
			w.reportCorrupt(id, l.Role, l.Record.Body)
			return
		}
		// The fields of a check.Event have a different meaning for each kind of event. For a dead letter, Leaf identifies the
		// record's path through the graph, N is the attempt, M is a hash of the record's ID, and Text is the role.
		w.history.Add(check.Event{
			Kind: check.EventLetter, Node: id, Record: number, Leaf: deadLetterPathID(path + ">" + l.Role), N: uint64(l.Record.Attempt),
			M: hashRecordID(l.Record.ID), Text: l.Role,
		})
	}
	return hooks
}

// HooksFor returns hooks that report to h everything that Workload.Hooks does, except for dead letters. Those can be
// identified only by the workload that produced their bodies.
func HooksFor(h *check.History, id topology.NodeID) *node.Hooks {
	var peakBytes atomic.Int64 // the most bytes of records that the node has held so far
	return &node.Hooks{
		Hooks: datapath.Hooks{
			Watch:   func(e datapath.Event) { recordStreamEvent(h, id, &peakBytes, &e) }, // receives each event of the node's data path
			Reached: h.Reach,                                                             // counts how often each rare code path is taken
		},
		NoSync:  true, // skips fsync
		Elected: func(term uint64) { h.Add(check.Event{Kind: check.EventElected, Node: id, N: term}) },
		// A StateSeen is a summary of the replicated state that the node has applied.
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

// recordStreamEvent translates an event of a node's links, sources or sinks, and adds it to the history. Both types of
// event have general-purpose numbers, Lo and Hi in one and N and M in the other, whose meaning depends on the kind.
func recordStreamEvent(h *check.History, id topology.NodeID, peakBytes *atomic.Int64, e *datapath.Event) {
	switch e.Kind {
	case datapath.EventSource: // the source with the ID Lo starts reading partition Text, at sequence number Hi
		h.Add(check.Event{Kind: check.EventSource, Node: id, Record: e.Lo, N: e.Generation, M: e.Hi, Text: e.Text})
	case datapath.EventClaimed: // the node accepts records that source Lo has read under the claim with the number Hi
		h.Add(check.Event{Kind: check.EventClaimed, Node: id, Record: e.Lo, N: e.Hi})
	case datapath.EventLowWater: // source Lo has the low-water mark Hi
		h.Add(check.Event{Kind: check.EventLowWater, Node: id, Record: e.Lo, N: e.Generation, M: e.Hi, Text: e.Text})
	case datapath.EventDropped: // a lossy edge has dropped Hi records
		h.Add(check.Event{Kind: check.EventDropped, Node: id, N: e.Hi, Text: e.Link.Edge.String()})
	case datapath.EventHeld: // the node holds Held bytes of records
		recordPeakMemory(h, id, peakBytes, e.Held)
	// In this event, Held is not bytes. It counts the records of source Lo in a sink's dedup set, whose sequence numbers
	// are all below Hi. The history stores that count as Roots.
	case datapath.EventSeen:
		h.Add(check.Event{Kind: check.EventSeen, Node: id, Record: e.Lo, N: e.Generation, M: e.Hi, Roots: uint32(e.Held)})
	default: // a link event about the records with sequence numbers from Lo to Hi; Again counts resends
		l := e.Link
		l.To = cmp.Or(l.To, id) // the events of a receiver leave To empty
		// A check.Life is one incarnation of a link, from its opening to its closing. LifeID gives both ends the same ID for it.
		incarnationID := h.LifeID(check.Life{Link: l, Boot: e.Boot, Generation: e.Generation})
		h.Add(check.Event{Kind: linkEventKinds[e.Kind], Node: id, Life: incarnationID, N: e.Lo, M: e.Hi, Again: uint32(e.Again)})
		if e.Kind == datapath.EventSent {
			recordPeakMemory(h, id, peakBytes, e.Held)
		}
	}
}

// recordPeakMemory adds the bytes of records that a node holds to the history, if they are a new peak.
func recordPeakMemory(h *check.History, id topology.NodeID, peakBytes *atomic.Int64, bytes int64) {
	for peak := peakBytes.Load(); bytes > peak; peak = peakBytes.Load() {
		if peakBytes.CompareAndSwap(peak, bytes) {
			h.Add(check.Event{Kind: check.EventHeld, Node: id, N: uint64(bytes)})
		}
	}
}
