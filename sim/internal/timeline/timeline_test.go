package timeline

import (
	"slices"
	"testing"
	"time"

	"weir/sim/internal/check"
)

func TestTimelineHasEveryElection(t *testing.T) {
	const ms = time.Millisecond
	h := new(check.History)
	h.Add(check.Event{Kind: check.EventElected, Node: "a", N: 2})
	h.Add(check.Event{At: 600 * ms, Kind: check.EventElected, Node: "b", N: 3}) // leads only between two samples
	h.Add(check.Event{At: 625 * ms, Kind: check.EventElected, Node: "a", N: 4})
	h.Add(check.Event{At: 900 * ms, Kind: check.EventElected, Node: "a.2", N: 5}) // the same node, after a restart
	var tl Timeline
	tl.RecordElections(h)
	want := []Election{{0, "a", 2}, {600 * ms, "b", 3}, {625 * ms, "a", 4}, {900 * ms, "a", 5}}
	if changes := tl.LeaderChanges(); !slices.Equal(tl.Elections, want) || changes != 2 {
		t.Errorf("got %v with %d changes, want %v with 2", tl.Elections, changes, want)
	}
}
