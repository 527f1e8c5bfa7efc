package check

import (
	"testing"
	"time"

	"weir/topology"
)

func TestBrokenNodeWithFewKeysIsExcused(t *testing.T) {
	for name, c := range map[string]struct {
		failed       []uint64
		letter, keys uint64
		want         bool
	}{
		"the second of two keys": {[]uint64{1, 2, 1, 11, 12}, 2, 10, true},
		"a later record":         {[]uint64{1, 2, 11}, 11, 10, false},
		"three keys":             {[]uint64{1, 2, 3}, 1, 10, false},
		"no keys":                {[]uint64{1}, 1, 0, false},
		"a sound node":           {nil, 1, 10, false},
	} {
		b := newBrokenNodeTracker(new(History))
		for _, record := range c.failed {
			b.observe(&Event{Kind: EventFailed, Node: workNode, Record: record})
		}
		if got := b.tooFewKeysToDetect(&Event{Kind: EventLetter, Node: workNode, Record: c.letter}, c.keys); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestBrokenNodeThatFailsLikePeerIsExcused(t *testing.T) {
	for name, c := range map[string]struct {
		retriesOn    topology.NodeID
		retries      uint64
		age          time.Duration
		letter, keys uint64
		want         bool
	}{
		"the eighth record":      {"work-2", 2, time.Second, 8, 50, true},
		"the ninth record":       {"work-2", 2, time.Second, 9, 50, false},
		"one retry on the peer":  {"work-2", 1, time.Second, 1, 50, false},
		"retries long ago":       {"work-2", 2, time.Minute, 1, 50, false},
		"the node's own retries": {workNode, 2, time.Second, 1, 50, false},
		"no keys":                {"work-2", 2, time.Second, 1, 0, false},
	} {
		s := new(historyBuilder)
		for record := range c.retries {
			s.add(Event{Kind: EventHandled, Node: c.retriesOn, Record: 100 + record, N: 2, Text: "work"})
		}
		b := newBrokenNodeTracker(&s.h)
		for record := range uint64(12) {
			b.observe(&Event{Kind: EventFailed, Node: workNode, Record: record + 1, Text: "work"})
		}
		deadLetter := &Event{Kind: EventLetter, At: c.age, Node: workNode, Record: c.letter, Text: "work"}
		if got := b.failsLikePeer(deadLetter, c.keys); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestOutageIsEvidentOnlyWithoutSuccess(t *testing.T) {
	for lateSuccesses, want := range []bool{true, false} {
		b := newBrokenNodeTracker(new(History))
		for record := range uint64(20) {
			b.observe(&Event{Kind: EventFailed, Node: workNode, Record: record, N: 1})
		}
		retry := &Event{Kind: EventFailed, Node: workNode, N: 2, M: uint64(lateSuccesses)}
		b.observe(retry)
		if got := b.evidentOutages[retry]; got != want {
			t.Errorf("after %d late successes: got an evident outage %t, want %t", lateSuccesses, got, want)
		}
	}
}
