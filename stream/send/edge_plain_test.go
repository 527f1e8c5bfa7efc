package send

import (
	"testing"

	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/link"
	"weir/stream/wire"
	"weir/topology"
)

// Nacked records fill the memory budget, and one of them is resent. If new records could share its buffer, each retry
// would add a full batch.
func TestRetryMakesNoRoomForNewRecords(t *testing.T) {
	b := datapath.NewBudget(1 << 20)
	o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: b, Edges: []topology.Edge{{From: "a", To: "b"}}})
	e := o.edges[0]
	o.addSender(&Sender{outlet: o, edge: e, peer: "n1", link: link.NewSendState[windowEntry](link.MaxLANCredit)}, 1)
	r := wire.Record{Attempt: 1, Body: make([]byte, 2<<10)}
	for b.Held() < b.Max() {
		e.plain.retries = append(e.plain.retries, o.newUnassigned(&r, ackParent{tracker: new(acktrack.Tracker)}))
	}
	due := o.newUnassigned(&r, ackParent{tracker: new(acktrack.Tracker)})
	if !e.plain.trySend(&due) {
		t.Fatal("an edge with nothing in flight does not send a retry")
	}
	if o.Writable() {
		t.Errorf("the edge takes a new record while it holds %d bytes of %d", b.Held(), b.Max())
	}
}

// A full window is nacked, except for a few records in each buffer. The copies of the nacked records must replace those
// buffers, and not add to them.
func TestNackedRecordsAreNotHeldTwice(t *testing.T) {
	b := datapath.NewBudget(1 << 20)
	o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: b, Edges: []topology.Edge{{From: "a", To: "b"}}})
	defer o.Close()
	s := &Sender{outlet: o, edge: o.edges[0], peer: "n1", link: link.NewSendState[windowEntry](link.MaxLANCredit)}
	o.addSender(s, 1)
	r := wire.Record{Attempt: 1, Body: make([]byte, 2<<10)}
	need := wire.RecordBytes(&r)
	for s.canSend(need) {
		for s.canSend(need) {
			s.sendNew(&r, ackParent{tracker: new(acktrack.Tracker)}, need)
		}
		s.pending = nil // pretend that the batch was written
		s.link.MarkSent()
	}
	for seq := range s.link.Next() {
		if seq%16 == 0 {
			continue
		}
		s.requeueNacked(wire.Nack{Seq: seq, Code: wire.CodeRetry, After: 3_600_000})
		if most := b.Max() * 14 / 10; b.Held() > most {
			t.Fatalf("after record %d of %d the node holds %d bytes, want at most %d", seq, s.link.Next(), b.Held(), most)
		}
	}
}
