package stream

import (
	"testing"

	"weir/stream/wire"
	"weir/topology"
)

// Refused records fill the memory, and one of them is sent again. If new records could share its chunk, each retry would add a batch.
func TestRetryMakesNoRoomForNewRecords(t *testing.T) {
	b := NewBudget(1 << 20)
	o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: b, Edges: []topology.Edge{{From: "a", To: "b"}}})
	e := o.edges[0]
	o.connect(&Sender{o: o, e: e, peer: "n1", limit: creditMax}, 1)
	r := wire.Record{Attempt: 1, Body: make([]byte, 2<<10)}
	for b.Held() < b.Max() {
		e.plain.retries = append(e.plain.retries, o.keepCopy(&r, parent{t: new(tree)}))
	}
	due := o.keepCopy(&r, parent{t: new(tree)})
	if !e.plain.sendOne(&due) {
		t.Fatal("an edge with nothing in flight does not send a retry")
	}
	if o.Writable() {
		t.Errorf("the edge takes a new record while it holds %d bytes of %d", b.Held(), b.Max())
	}
}
