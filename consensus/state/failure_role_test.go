package state

import "testing"

// A node of the previous release drops the field, and must still agree with the leader.
func TestHashExcludesTheRoleOfAFailure(t *testing.T) {
	failedIn := func(role string) *State {
		return &State{Pipelines: []Pipeline{{Failed: &Failure{Reason: "why", ExitCode: 1, Role: role}}}}
	}
	s := failedIn("work")
	if got, want := s.Hash(), failedIn("").Hash(); got != want || s.Pipelines[0].Failed.Role != "work" {
		t.Errorf("the hash of %+v is %s, want %s and an unchanged role", s.Pipelines[0].Failed, got, want)
	}
}
