package send

import (
	"weir/stream/datapath"
	"weir/stream/internal/memory"
	"weir/topology"
)

// traceEvent reports an event of this link to the hooks. The caller must hold Outlet.mu.
func (s *Sender) traceEvent(kind datapath.EventKind, lo, hi uint64) {
	if h := s.outlet.cfg.Hooks; h != nil {
		h.Watch(datapath.Event{Kind: kind, Hello: s.hello, Lo: lo, Hi: hi})
	}
}

// traceClose reports that the link has closed, and whether an ejection was the reason.
func (s *Sender) traceClose() {
	var ejected uint64
	if s.closedByEjection {
		ejected = 1
	}
	s.traceEvent(datapath.EventClose, ejected, 0)
}

// traceSent reports a batch that is about to be written. The caller must hold Outlet.mu.
func (s *Sender) traceSent(buf *memory.Buffer) {
	h := s.outlet.cfg.Hooks
	if h == nil {
		return
	}
	e := datapath.Event{Kind: datapath.EventSent, Hello: s.hello, Lo: buf.Seqs[0], Hi: buf.Seqs[0] + uint64(len(buf.Seqs)), Held: s.outlet.cfg.Budget.Held()}
	for _, seq := range buf.Seqs {
		if s.link.At(seq).redelivered {
			e.Again++
		}
	}
	h.Watch(e)
}

// traceDropped reports records that a lossy edge has dropped. The caller must hold Outlet.mu, and the hooks must not be
// nil.
func (l *lossyEdge) traceDropped(n int) {
	if h := l.edge.outlet.cfg.Hooks; !h.Has(datapath.BugUncounted) || !l.full { // l.full means that the edge's queue is full
		h.Watch(datapath.Event{Kind: datapath.EventDropped, Hello: datapath.Hello{Link: topology.Link{Edge: l.edge.spec}}, Hi: uint64(n)})
	}
}

// traceEvent reports an event of the source, with its low-water mark.
func (s *Source) traceEvent(kind datapath.EventKind, low uint64) {
	if h := s.cfg.Outlet.cfg.Hooks; h != nil {
		h.Watch(datapath.Event{Kind: kind, Hello: datapath.Hello{Generation: s.cfg.Gen}, Lo: s.cfg.ID, Hi: low, Text: s.cfg.Partition})
	}
}
