package send

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/link"
	"weir/stream/internal/linkio"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
	"weir/topology"
)

// If all records of a pending batch move to another link, and its link closes before the batch is written, its buffer
// is freed.
func TestUnwrittenBufferOfMovedRecordsIsFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := datapath.NewBudget(0)
		o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: b})
		edge := topology.Edge{From: "a", To: "m"}
		owners := func(id topology.NodeID) map[topology.Edge]topology.Route {
			var ow topology.Owners
			for i := range ow {
				ow[i] = id
			}
			return map[topology.Edge]topology.Route{edge: {Key: topology.Key{Kind: topology.KeyFork}, Owners: &ow, SequencePath: topology.SequencePath{ForkPath: 1, For: "m"}}}
		}
		o.Route(owners("m1"))
		o.Revise([]topology.Edge{edge}, "")
		e := o.findEdge(edge)
		mk := func(id topology.NodeID) *Sender {
			return &Sender{outlet: o, edge: e, peer: id, wakeWriter: make(chan struct{}, 1), link: link.NewSendState[windowEntry](100)}
		}
		s1, s2 := mk("m1"), mk("m2")
		o.addSender(s1, 3)
		sl := b.Slabs.Get(1, sourceOwner{new(Source)}, 0)
		it := Output{Tracker: &sl.Trackers[0], Position: seqpath.Position{ParentPath: seqpath.Root, Last: true}}
		it.Record.Body, it.Record.Attempt, it.Record.Path = []byte("x"), 1, 7
		if err := o.Emit(context.Background(), []Output{it}); err != nil {
			t.Fatal(err)
		}
		o.addSender(s2, 3)
		o.Route(owners("m2"))
		o.removeSender(s1, true)
		// Node m2 acks the record.
		c, _, _ := s2.takePending(nil)
		s2.finishWrite(c, 0)
		o.mu.Lock()
		s2.releaseAcked(struct{ Lo, Hi uint64 }{0, 1}, time.Now(), nil)
		o.mu.Unlock()
		if b.Held() != 0 {
			t.Errorf("%d bytes are held when all is acked", b.Held())
		}
	})
}

// A link breaks just as its sender reports that all records of the next batch are cancelled. Nothing else would free
// that batch.
func TestCancelledBatchIsFreed(t *testing.T) {
	o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: datapath.NewBudget(0)})
	o.Revise([]topology.Edge{{From: "a", To: "b"}}, "")
	conn, _ := net.Pipe()
	conn.Close()
	s := &Sender{outlet: o, edge: o.edges[0], conn: conn, writer: linkio.NewFrameWriter(conn, nil)}
	o.addSender(s, 1)
	s.appendRecord(&wire.Record{Attempt: 1}, ackParent{tracker: new(acktrack.Tracker)}, 0)
	s.cancelRecord(0)
	err := s.writeLoop(t.Context())
	if o.removeSender(s, false); err == nil || o.Config().Budget.Held() != 0 {
		t.Errorf("%d bytes are held after %v", o.Config().Budget.Held(), err)
	}
}

// A send window has more gaps than a CANCEL frame has ranges. The frame must be valid, and the sender must know that
// another one is needed.
func TestCancelOfManyRanges(t *testing.T) {
	o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: datapath.NewBudget(0)})
	o.Revise([]topology.Edge{{From: "a", To: "b"}}, "")
	s := &Sender{outlet: o, edge: o.edges[0]}
	s.link.ExtraRecords = wire.RangesMax
	o.addSender(s, 1)
	for seq := range uint64(2*wire.RangesMax + 2) {
		s.appendRecord(&wire.Record{Attempt: 1}, ackParent{tracker: new(acktrack.Tracker)}, 0)
		if seq%2 == 1 {
			s.cancelRecord(seq)
		}
	}
	for _, cut := range []bool{true, false} {
		c, err := wire.ParseCancel(s.cancel.AppendFrames(nil)[wire.HeaderBytes:])
		if err != nil || s.cancel.isTruncated != cut || link.RangeSet(c.Seqs).Contains(s.link.Next()-1) == cut {
			t.Fatalf("%d ranges, cut %v: %v", len(c.Seqs), s.cancel.isTruncated, err)
		}
		s.cancelRecord(s.link.Base())
		s.cancelRecord(s.link.Base())
	}
}
