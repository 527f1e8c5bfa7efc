package cli

import (
	"testing"

	"weir/node/api"
)

func TestFormatRoleBars(t *testing.T) {
	before := api.Status{Roles: []api.Role{{Pipeline: "p", Role: "in", Node: "a", IdleSeconds: 9}, {Pipeline: "p", Role: "work", Node: "b"}}}
	now := api.Status{Roles: []api.Role{
		{Pipeline: "p", Role: "in", Node: "a", BusySeconds: 0.25, BlockedSeconds: 0.5, IdleSeconds: 9.25},
		{Pipeline: "p", Role: "work", Node: "b", BusySeconds: 2},
	}}
	const want = `
  in    █████▒▒▒▒▒▒▒▒▒▒·····  busy  25 %  blocked  50 %
  work  ████████████████████  busy 100 %  blocked   0 %
  out   ····················  busy   0 %  blocked   0 %`
	if got := formatRoleBars(before, now, api.Pipeline{Name: "p", Roles: []string{"in", "work", "out"}}); got != want {
		t.Errorf("got%s\nwant%s", got, want)
	}
}
