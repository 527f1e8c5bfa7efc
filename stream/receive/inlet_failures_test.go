package receive

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/retry"
	"weir/topology"
)

// A link closes while a handler has a keyed record, so the redelivered copy queues up after the original. The original
// then becomes a dead letter.
func TestQueuedRedeliveryOfDeadLetterStaysDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var deliveries atomic.Int64
		fail := make(chan struct{})
		s := newKeyedCluster(t, nil, func(_ topology.NodeID, r stream.Record) error {
			if r.ID.Seq == 3 && deliveries.Add(1) == 1 {
				<-fail
				return stream.Poison(errors.New("not now"))
			}
			return nil
		})
		s.dead = new(deadLetterStore).Dead
		n := s.start("n1")
		s.assignSlots("n1")
		_, done := s.rig.source(s.tap, s.budget, &numberedReader{n: 10})
		time.Sleep(time.Second)
		n.up.sever()
		synctest.Wait()
		s.rig.link(s.tap, "tap", "map", n.in, "n1")
		time.Sleep(time.Second)
		close(fail)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if deliveries.Load() != 1 {
			t.Errorf("the handler got the record %d times", deliveries.Load())
		}
		s.rig.stop()
	})
}

// Only newer dead letters evict one from the history. Failed attempts do not.
func TestDeadLetterHistoryEvictsOldest(t *testing.T) {
	in := NewInlet(InletConfig{Budget: datapath.NewBudget(0)})
	for seq := range uint64(retry.MaxTrackedDeadLetters + 1) {
		in.Remember(stream.Letter{Record: stream.Record{ID: stream.ID{Seq: seq, Sum: 7}}, Reason: "bad"})
		in.failedAttempts.Add(retry.RecordID{Source: 1, Seq: seq}, 1)
	}
	for seq := range uint64(retry.MaxTrackedDeadLetters + 1) {
		if known := in.deadLetterReason(stream.ID{Seq: seq}) != nil; known != (seq > 0) {
			t.Fatalf("letter %d: known is %v", seq, known)
		}
	}
}
