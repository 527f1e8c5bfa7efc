package session

import (
	"testing"
	"time"

	"weir/internal/failure/reasoncode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/node/api"
)

// `weir up` fails only if its own nodes reject a role, and only if the rejection persists while there is a leader.
func TestOnlyLastingRejectionFailsRun(t *testing.T) {
	f, err := pipefile.Parse("t.yaml", []byte("pipeline: p\ngraph: a -> b\nroles: {a: {tap: {stdin: true}}, b: {sink: discard}}\n"), nil, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	p := plan.New(f, plan.RunMode{Place: plan.LocalProcesses})
	idle := func(id, role, text string, code reasoncode.Code) api.Status {
		n := api.Node{ID: id, NotRunning: map[string]string{role: text}, NotRunningCodes: map[string]reasoncode.Code{role: code}}
		return api.Status{Quorum: true, Nodes: []api.Node{n}}
	}
	rejectedBy := func(id string, quorum bool) api.Status {
		st := idle(id, "p/b", "it needs gpu", reasoncode.Other)
		st.Quorum = quorum
		return st
	}
	rejected, running := rejectedBy("b-1", true), api.Status{Quorum: true}
	other := idle("a-1", "p/a", "it needs lines", reasoncode.Other)
	waiting := idle("b-1", "p/b", "any text", reasoncode.AwaitingPlacement)
	unowned := idle("b-1", "p/b", "any text", reasoncode.Standby)
	for _, tt := range []struct {
		name     string
		statuses []api.Status // half of rejectionGracePeriod apart
		want     string
	}{
		{"it lasts", []api.Status{rejected, rejected, rejected}, "role b cannot run: it needs gpu"},
		{"a slow placement", []api.Status{waiting, waiting, waiting}, ""},
		{"shards without an owner", []api.Status{unowned, unowned, unowned}, ""},
		{"it is young", []api.Status{rejected, rejected}, ""},
		{"it passes", []api.Status{rejected, running, rejected}, ""},
		{"another role", []api.Status{rejected, rejected, other}, ""},
		{"without a leader", []api.Status{rejectedBy("b-1", false), rejectedBy("b-1", false), rejected}, ""},
		{"a standby", []api.Status{rejectedBy("spare", true), rejectedBy("spare", true), rejectedBy("spare", true)}, ""},
	} {
		var r rejectionTracker
		got, now := "", time.Now()
		for _, st := range tt.statuses {
			if err := r.check(p, p.LocalNodes(1), st, now); err != nil {
				got = err.Error()
			}
			now = now.Add(rejectionGracePeriod / 2)
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
