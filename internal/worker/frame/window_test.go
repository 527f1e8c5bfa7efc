package frame

import (
	"maps"
	"reflect"
	"testing"
	"time"

	"weir/internal/worker/proc"
)

func TestCallDeadlines(t *testing.T) {
	type response struct {
		id      uint64
		isFinal bool
	}
	for name, tc := range map[string]struct {
		responses map[int64]response // by the tick after which they arrive
		want      map[uint64]int64   // the tick at which each of the calls 1 to 3 is overdue
	}{
		"calls that queue":                 {map[int64]response{7: {1, true}, 14: {2, true}, 21: {3, true}}, nil},
		"heartbeats of the oldest":         {map[int64]response{7: {1, false}, 14: {1, true}, 21: {2, true}, 28: {3, true}}, nil},
		"younger responses do not help":    {map[int64]response{4: {2, true}, 8: {3, true}}, map[uint64]int64{1: 9}},
		"a hung call between others":       {map[int64]response{4: {1, true}, 8: {3, true}}, map[uint64]int64{2: 13}},
		"calls queued behind a hung one":   {map[int64]response{16: {2, true}, 23: {3, true}}, map[uint64]int64{1: 9}},
		"calls that hang side by side":     {nil, map[uint64]int64{1: 9, 2: 18, 3: 18}},
		"a cancellation is no progress":    {map[int64]response{12: {1, true}}, map[uint64]int64{1: 9, 2: 18, 3: 18}},
		"a heartbeat while an older hangs": {map[int64]response{15: {2, false}, 22: {2, true}, 29: {3, true}}, map[uint64]int64{1: 9}},
	} {
		var w window
		w.add([]call{{id: 1, cost: 1}, {id: 2, cost: 1}, {id: 3, cost: 1}})
		got := make(map[uint64]int64)
		for range 50 {
			for _, id := range w.tick() {
				got[id] = w.now
			}
			if r, ok := tc.responses[w.now]; ok {
				if w.recordResponse(w.find(r.id)); r.isFinal {
					w.remove(w.find(r.id))
				}
			}
		}
		if !maps.Equal(got, tc.want) || w.overdue != len(w.calls) || w.cost != len(w.calls) {
			t.Errorf("%s: got %v, want %v; %d calls are left, %d overdue", name, got, tc.want, len(w.calls), w.overdue)
		}
	}
}

func TestRemoveOldestIsRemovalOneByOne(t *testing.T) {
	for count := range 4 {
		var together, oneByOne window
		for _, w := range []*window{&together, &oneByOne} {
			w.add([]call{{id: 1, cost: 1}, {id: 2, cost: 2}, {id: 3, cost: 4}})
			w.tick()
		}
		together.removeOldest(count)
		for range count {
			oneByOne.recordResponse(0)
			oneByOne.remove(0)
		}
		if !reflect.DeepEqual(together, oneByOne) {
			t.Errorf("%d calls: got %+v, want %+v", count, together, oneByOne)
		}
	}
}

func TestRetriesHangSideBySide(t *testing.T) {
	var w window
	w.add([]call{{id: 1}, {id: 2, callTimes: callTimes{isRetry: true}}})
	for range proc.TicksPerDeadline {
		w.tick()
	}
	if got := w.tick(); len(got) != 2 {
		t.Errorf("got the overdue calls %v, want both", got)
	}
}

func TestCompletionsExpire(t *testing.T) {
	var c recentCompletions
	c.add(0, 1)
	c.add(completionPeriod, 2)
	for i, want := range []int{3, 2, 0} {
		if got := c.count(time.Duration(i+1) * completionPeriod); got != want {
			t.Errorf("in period %d: got %d, want %d", i+1, got, want)
		}
	}
}
