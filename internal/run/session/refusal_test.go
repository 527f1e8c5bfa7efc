package session

import (
	"testing"
	"time"

	"weir/internal/idlereason"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/node/api"
)

// weir up ends only for a refusal of its own nodes, and only if the refusal lasts under a leader.
func TestRefusal(t *testing.T) {
	f, err := pipefile.Parse("t.yaml", []byte("pipeline: p\ngraph: a -> b\nroles: {a: {tap: {stdin: true}}, b: {sink: discard}}\n"), nil, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	p := plan.New(f, plan.RunMode{Place: plan.LocalProcesses})
	by := func(id string, quorum bool) api.Status {
		return api.Status{Quorum: quorum, Nodes: []api.Node{{ID: id, NotRunning: map[string]string{"p/b": "it needs gpu"}}}}
	}
	refuses, runs := by("b-1", true), api.Status{Quorum: true}
	other := api.Status{Quorum: true, Nodes: []api.Node{{ID: "a-1", NotRunning: map[string]string{"p/a": "it needs lines"}}}}
	waits := api.Status{Quorum: true, Nodes: []api.Node{{ID: "b-1", NotRunning: map[string]string{"p/b": idlereason.AwaitingPlacement}}}}
	const noShard = "this node owns no shard of role b, and stands by"
	unowned := api.Status{Quorum: true, Nodes: []api.Node{{ID: "b-1", NotRunning: map[string]string{"p/b": noShard}}}}
	for _, tt := range []struct {
		name string
		seen []api.Status // half of refusalWait apart
		want string
	}{
		{"it lasts", []api.Status{refuses, refuses, refuses}, "role b cannot run: it needs gpu"},
		{"a slow placement", []api.Status{waits, waits, waits}, ""},
		{"shards without an owner", []api.Status{unowned, unowned, unowned}, ""},
		{"it is young", []api.Status{refuses, refuses}, ""},
		{"it passes", []api.Status{refuses, runs, refuses}, ""},
		{"another role", []api.Status{refuses, refuses, other}, ""},
		{"without a leader", []api.Status{by("b-1", false), by("b-1", false), refuses}, ""},
		{"a standby", []api.Status{by("spare", true), by("spare", true), by("spare", true)}, ""},
	} {
		var r refusal
		got, now := "", time.Now()
		for _, st := range tt.seen {
			if err := r.check(p, p.LocalNodes(1), st, now); err != nil {
				got = err.Error()
			}
			now = now.Add(refusalWait / 2)
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
