package send

import (
	"testing"

	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/link"
	"weir/stream/wire"
	"weir/topology"
)

// A removed edge may be added again with a key that it did not have, or without the key that it had.
func TestReopenedEdgeMayChangeKind(t *testing.T) {
	e := topology.Edge{From: "a", To: "out"}
	o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: datapath.NewBudget(0)})
	keyed := topology.Route{Key: topology.Key{Kind: topology.KeyAll}, Owners: new(topology.Owners)}
	for _, route := range []topology.Route{keyed, {Lossy: topology.LossyNewest}, keyed} {
		o.Route(map[topology.Edge]topology.Route{e: route})
		o.Revise([]topology.Edge{e}, "")
		if got := o.findEdge(e); (got.keyed != nil) != (route == keyed) || (got.lossy != nil) == (route == keyed) {
			t.Errorf("with %+v the edge is keyed: %v, lossy: %v", route, got.keyed != nil, got.lossy != nil)
		}
		o.Revise(nil, "")
	}
}

// An emitter releases the lock while it splits a large record, so the edge may change in the meantime. If the edge is
// still open, it must get the record, because the outlet does not return to it once another edge has taken its copy.
func TestKeyChangesDuringSplit(t *testing.T) {
	edge := topology.Edge{From: "a", To: "b"}
	keyedBy := func(kind topology.KeyKind) topology.Route {
		return topology.Route{Key: topology.Key{Kind: kind}, Owners: new(topology.Owners)}
	}
	for name, route := range map[string]topology.Route{"another key": keyedBy(topology.KeyRecord), "no key": {}} {
		o := NewOutlet(OutletConfig{Budget: datapath.NewBudget(0)})
		revise := func(route topology.Route) {
			o.Route(map[topology.Edge]topology.Route{edge: route})
			o.Revise([]topology.Edge{edge}, topology.SendCopy)
		}
		revise(keyedBy(topology.KeyLine))
		e := o.findEdge(edge)
		before := e.kind
		revise(route)
		s := &Sender{outlet: o, edge: e, peer: "n", link: link.NewSendState[windowEntry](1)}
		e.senders = append(e.senders, s)

		o.mu.Lock()
		sent, err := before.emitRecord(t.Context(), wire.Record{Attempt: 1, Body: make([]byte, 2*maxLockedSplitBytes)}, ackParent{tracker: new(acktrack.Tracker)})
		o.mu.Unlock()
		if !sent || err != nil || e.unackedCount() != 1 {
			t.Errorf("%s: sent %t, error %v, and the edge has %d records; want it to have the record", name, sent, err, e.unackedCount())
		}
	}
}

// The spilled buffers of a closed outlet are freed when its last link closes, even if that link is lossy.
func TestSpillEndsWithALossyLink(t *testing.T) {
	b, edge := datapath.NewBudget(1), topology.Edge{From: "tap", To: "sink"}
	b.SpillTo(t.TempDir(), nil)
	o := NewOutlet(OutletConfig{Budget: b})
	o.Route(map[topology.Edge]topology.Route{edge: {Lossy: topology.LossyNewest}})
	o.Revise([]topology.Edge{edge}, "")
	s := &Sender{outlet: o, edge: o.edges[0]}
	o.addSender(s, 1)
	if _, x := o.held.HoldOrSpill(make([]byte, 100), nil); !x.OnDisk() || o.edges[0].lossy == nil {
		t.Error("nothing has spilled, or the edge is not lossy")
	}
	o.Close()
	o.removeSender(s, true)
	if n := b.Memory.Spill.Bytes.Load(); n != 0 {
		t.Errorf("%d bytes are still spilled", n)
	}
}
