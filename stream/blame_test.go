package stream

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/topology"
)

// A link ends while a handler has a record, whose second delivery then waits behind the first. The first becomes a dead letter.
func TestLetterOfAKeyWhoseCopyWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var deliveries atomic.Int64
		fail := make(chan struct{})
		s := newShards(t, nil, func(_ topology.NodeID, r Record) error {
			if r.ID.Seq == 3 && deliveries.Add(1) == 1 {
				<-fail
				return Poison(errors.New("not now"))
			}
			return nil
		})
		s.dead = new(graves).Dead
		n := s.start("n1")
		s.own("n1")
		_, done := s.r.source(s.tap, s.budget, &numbers{n: 10})
		time.Sleep(time.Second)
		n.up.cut()
		synctest.Wait()
		s.r.link(s.tap, "tap", "map", n.in, "n1")
		time.Sleep(time.Second)
		close(fail)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if deliveries.Load() != 1 {
			t.Errorf("the handler got the record %d times", deliveries.Load())
		}
		s.r.stop()
	})
}

// Only newer letters push a letter out. Failed attempts do not.
func TestInletForgetsTheOldestLetter(t *testing.T) {
	in := NewInlet(InletConfig{Budget: NewBudget(0)})
	for seq := range uint64(givenUpMax + 1) {
		in.Remember(Letter{Record: Record{ID: ID{Seq: seq, Sum: 7}}, Reason: "bad"})
		in.blame(ID{Source: 1, Seq: seq}, 1)
	}
	for seq := range uint64(givenUpMax + 1) {
		if known := in.letterBefore(ID{Seq: seq}) != nil; known != (seq > 0) {
			t.Fatalf("letter %d: known is %v", seq, known)
		}
	}
}
