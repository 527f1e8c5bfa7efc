package report

import (
	"testing"

	"weir/consensus/state"
	"weir/node/api"
	"weir/topology"
)

// The text of an error may come from a program, so it must not decide what the public reason says.
func TestPublicReasonIgnoresTheTextOfErrors(t *testing.T) {
	p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "a"}, {Name: "b"}}}}
	s := &state.State{Roster: []topology.Node{{ID: "n", Roles: []string{"p/a", "p/b"}}}}
	v := Survey{Last: map[topology.NodeID]Node{"n": {Idle: map[string]string{"p/a": "role b does not run on n: "}}}}
	for want, failure := range map[string]*state.Failure{
		"role a does not run on n: ":           nil,
		"role a has failed with exit code 1: ": {Reason: "role b: text", ExitCode: 1, Role: "a"},
		"it has failed with exit code 1: ":     {Reason: "role b: text", ExitCode: 1},
	} {
		p.Failed = failure
		if got := v.Pipeline(s, p, nil).PublicReason; got != want+api.Withheld {
			t.Errorf("got %q, want %q", got, want+api.Withheld)
		}
	}
}
