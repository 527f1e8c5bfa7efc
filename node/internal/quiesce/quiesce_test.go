package quiesce

import (
	"testing"

	"weir/topology"
)

func TestDetectorObserve(t *testing.T) {
	type answers = map[topology.NodeID]InFlightResponse
	const unsure = "the last records may still be in flight"
	var detector Detector
	for i, round := range []struct {
		answers answers
		want    string
	}{
		{answers{"a": {}, "b": {Behind: true}}, "node b has not paused yet"},
		{answers{"a": {Records: map[string]int{"in": 2, "out": 0}}, "b": {Records: map[string]int{"in": 1}}}, "records are in flight: 3 of in"},
		{answers{"a": {}, "b": {}}, unsure},
		{answers{"a": {}}, "node b does not respond"},
		{answers{"a": {}}, "node b does not respond"},
		{answers{"a": {}, "b": {}}, unsure},
		{answers{"a": {}, "b": {Progress: 1}}, unsure},
		{answers{"a": {}, "b": {Progress: 1}}, ""},
	} {
		if got := detector.Observe([]topology.NodeID{"a", "b"}, round.answers); got != round.want {
			t.Errorf("round %d: got %q, want %q", i, got, round.want)
		}
	}
}
