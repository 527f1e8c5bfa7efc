package report

import (
	"testing"
	"time"

	"weir/topology"
)

func TestLongestRunningFileIsThatOfARespondingNode(t *testing.T) {
	working := func(pipeline, file string, elapsed time.Duration) Node {
		return Node{Roles: []Role{{Pipeline: pipeline, Role: "work", LongestFile: file, LongestFileTime: elapsed}}}
	}
	survey := Survey{
		Last: map[topology.NodeID]Node{
			"a": working("p", "short", time.Second), "b": working("p", "long", time.Minute), "c": working("p", "shorter", 0),
			"dead": working("p", "stale", time.Hour), "e": working("other", "foreign", time.Hour),
		},
		Answered: map[topology.NodeID]bool{"a": true, "b": true, "c": true, "e": true},
	}
	const want = "the longest-running file is long: 1m0s in role work on b"
	if got := survey.longestRunningFile("p"); got == nil || got.Text != want {
		t.Errorf("got %+v, want %q", got, want)
	}
	if got := survey.longestRunningFile("idle"); got != nil {
		t.Errorf("an idle pipeline has %+v", got)
	}
}
