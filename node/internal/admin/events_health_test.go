package admin

import (
	"testing"
	"time"

	"weir/node/api"
)

// Several senders report the same nodes. Only a new state, or a repeat after healthDedupWindow, produces an event.
func TestHealthEventsAreDeduplicated(t *testing.T) {
	var h healthDeduper
	for i, c := range []struct {
		elapsed time.Duration
		node    string
		state   api.SickState
		events  int
	}{
		{0, "d", api.SickMoving, 1},
		{0, "d", api.SickOut, 0},
		{0, "e", api.SickOut, 1},
		{0, "d", api.SickBack, 1},
		{0, "d", api.SickOut, 1},
		{healthDedupWindow - 1, "d", api.SickOut, 0},
		{healthDedupWindow, "d", api.SickOut, 1},
	} {
		if got := h.newEvents("p", []api.SickNode{{Node: c.node, State: c.state}}, 1, time.Unix(0, 0).Add(c.elapsed)); len(got) != c.events {
			t.Errorf("step %d: %+v", i, got)
		}
	}
}
