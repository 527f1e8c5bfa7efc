package links

import (
	"context"
	"testing"
	"testing/synctest"

	"weir/topology"
)

// In seed 10401018, a dead peer left the layout after four missed heartbeats, and their count began again.
func TestHeartbeatsOutlastADrainingLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		set, link := New(Config{}).NewSet(), &managedLink{drain: make(chan struct{}), done: make(chan struct{})}
		heartbeats, stop := context.WithCancel(t.Context())
		set.links[topology.Link{To: "peer"}], set.heartbeats["peer"] = link, stop
		set.Want(t.Context(), nil, nil)
		if synctest.Wait(); heartbeats.Err() != nil {
			t.Error("the heartbeats have stopped while the link drains")
		}
		close(link.done)
		if set.Wait(); heartbeats.Err() == nil {
			t.Error("the heartbeats continue after the link has closed")
		}
	})
}
