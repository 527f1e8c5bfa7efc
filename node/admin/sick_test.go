package admin

import (
	"testing"
	"time"

	"weir/node/api"
)

// TestHealthNews has several senders announce the same nodes.
func TestHealthNews(t *testing.T) {
	var h healthNews
	for i, c := range []struct {
		at     time.Duration
		node   string
		state  api.SickState
		events int
	}{
		{0, "d", api.SickMoving, 1},
		{0, "d", api.SickOut, 0},
		{0, "e", api.SickOut, 1},
		{0, "d", api.SickBack, 1},
		{0, "d", api.SickOut, 1},
		{sameNews - 1, "d", api.SickOut, 0},
		{sameNews, "d", api.SickOut, 1},
	} {
		if got := h.events("p", []api.SickNode{{Node: c.node, State: c.state}}, 1, time.Unix(0, 0).Add(c.at)); len(got) != c.events {
			t.Errorf("step %d: %+v", i, got)
		}
	}
}
