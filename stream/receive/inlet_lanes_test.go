package receive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/internal/keysplit"
	"weir/stream/wire"
	"weir/topology"
)

// keysOfOneSlot returns n keys that share a slot, each in a different lane.
func keysOfOneSlot(n int) (keys []string) {
	var taken []uint8
	for i := 0; len(keys) < n; i++ {
		key := fmt.Sprint("k", i)
		if slot, lane := new(keysplit.Splitter).SlotAndLane(&firstFieldKey, &wire.Record{}, []byte(key)); slot == 0 && !slices.Contains(taken, lane) {
			keys, taken = append(keys, key), append(taken, lane)
		}
	}
	return keys
}

// chosenKeyReader is a Reader of blocks that have one line for each key that choose returns.
type chosenKeyReader struct {
	keyedLineReader
	choose func(record int) []string
}

func newChosenKeyReader(n int, choose func(int) []string) *chosenKeyReader {
	r := &chosenKeyReader{choose: choose}
	r.n, r.count = n, make(map[string]int)
	return r
}

func (r *chosenKeyReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.at == r.n {
		return stream.Out{}, nil, io.EOF
	}
	var lines []string
	for _, key := range r.choose(r.at) {
		r.count[key]++
		lines = append(lines, fmt.Sprint(key, " ", r.count[key]))
	}
	r.at++
	return stream.Out{Body: []byte(strings.Join(lines, "\n"))}, nil, nil
}

// Three keys of one slot take no longer than a single key.
func TestKeysOfASlotDoNotTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const each, takes = 100, 100 * time.Millisecond
		s := newKeyedCluster(t, nil, func(topology.NodeID, stream.Record) error { time.Sleep(takes); return nil })
		s.start("n1")
		s.assignSlots("n1")
		keys, start := keysOfOneSlot(3), time.Now()
		reader := newChosenKeyReader(3*each, func(i int) []string { return keys[i%3:][:1] })
		_, done := s.rig.source(s.tap, s.budget, reader)
		s.check(done, &reader.keyedLineReader)
		if took := time.Since(start); took > each*takes*5/4 {
			t.Errorf("they took %v, and one key takes %v", took, each*takes)
		}
		s.rig.stop()
	})
}

// Each key of a slot stays in order when single lines are mixed with blocks, handlers reject records, and the link
// breaks.
func TestOrderOfLanes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Uint64
		s := newKeyedCluster(t, nil, func(topology.NodeID, stream.Record) error {
			dice := rand.New(rand.NewPCG(calls.Add(1), 1))
			time.Sleep(time.Duration(dice.IntN(8)) * time.Millisecond)
			return map[int]error{0: errors.New("refused"), 1: stream.Retry(0, errors.New("later"))}[dice.IntN(40)]
		})
		n := s.start("n1")
		s.assignSlots("n1")
		keys, dice := keysOfOneSlot(4), rand.New(rand.NewPCG(1, 2))
		reader := newChosenKeyReader(2000, func(int) []string {
			if dice.IntN(8) == 0 {
				return []string{keys[dice.IntN(4)], keys[dice.IntN(4)]}
			}
			return keys[dice.IntN(4):][:1]
		})
		_, done := s.rig.source(s.tap, s.budget, reader)
		for range 3 {
			time.Sleep(time.Second)
			n.up.sever()
			<-n.up.drained
			n.up = s.rig.link(s.tap, "tap", "map", n.in, "n1")
		}
		s.check(done, &reader.keyedLineReader)
		s.rig.stop()
		if wrong := s.out.violations; len(wrong) > 0 {
			t.Errorf("%d lines out of order: %q", len(wrong), wrong[:min(3, len(wrong))])
		}
	})
}

// A record that crashes its nodes overtakes the slow records of another key in its slot. It is identified as quickly as
// any other poison record.
func TestPoisonRecordInAnotherLane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var letters deadLetterStore
		keys, kill, deaths := keysOfOneSlot(2), make(chan struct{}), 0
		s := newKeyedCluster(t, nil, func(_ topology.NodeID, r stream.Record) error {
			if keysOf(r.Body)[keys[1]] {
				time.Sleep(time.Millisecond)
				kill <- struct{}{}
			}
			time.Sleep(50 * time.Millisecond)
			return nil
		})
		s.dead = letters.Dead
		n := s.start("n1")
		s.assignSlots("n1")
		_, done := s.rig.source(s.tap, s.budget, newChosenKeyReader(21, func(i int) []string { return keys[i/20:][:1] }))
		for end := false; !end; {
			select {
			case <-kill:
				deaths++
				n.kill()
				time.Sleep(100 * time.Millisecond)
				n = s.start("n1")
			case <-done:
				end = true
			case <-time.After(10 * time.Minute):
				t.Fatalf("it hangs after %d deaths: %+v", deaths, s.tap.Stats())
			}
		}
		if got := letters.all(); len(got) != 1 || !strings.Contains(got[0], keys[1]+" 1") || deaths > stream.AttemptsDefault+2 {
			t.Errorf("%d dead letters after %d deaths", len(got), deaths)
		}
		s.rig.stop()
	})
}
