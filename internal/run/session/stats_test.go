package session

import (
	"testing"

	"weir/node/api"
)

func TestReelectionIsNotALeaderChange(t *testing.T) {
	for leaders, want := range map[string]int{"": 0, "a": 0, "aaa": 0, "ab": 1, "abba": 2} {
		var elections []api.Election
		for i, leader := range leaders {
			elections = append(elections, api.Election{Term: uint64(i + 1), Leader: string(leader)})
		}
		if got := countLeaderChanges(elections); got != want {
			t.Errorf("leaders %q: %d changes, want %d", leaders, got, want)
		}
	}
}
