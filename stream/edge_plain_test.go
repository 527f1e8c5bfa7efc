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

// A full window is refused, but for a few records of each chunk. The copies of the others must take the place of the chunks.
func TestRefusedRecordsAreNotHeldTwice(t *testing.T) {
	b := NewBudget(1 << 20)
	o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: b, Edges: []topology.Edge{{From: "a", To: "b"}}})
	defer o.Close()
	s := &Sender{o: o, e: o.edges[0], peer: "n1", limit: creditMax}
	o.connect(s, 1)
	r := wire.Record{Attempt: 1, Body: make([]byte, 2<<10)}
	need := wire.RecordBytes(&r)
	for s.ready(need) {
		for s.ready(need) {
			s.push(&r, parent{t: new(tree)}, need)
		}
		s.pending = nil // It is written.
	}
	for seq := range s.win.next {
		if seq%16 == 0 {
			continue
		}
		s.giveBack(wire.Nack{Seq: seq, Code: wire.CodeRetry, After: 3_600_000})
		if most := b.Max() * 14 / 10; b.Held() > most {
			t.Fatalf("after record %d of %d the node holds %d bytes, want at most %d", seq, s.win.next, b.Held(), most)
		}
	}
}
