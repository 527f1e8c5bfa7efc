package admin

import (
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/gossip"
	"weir/topology"
)

func TestRememberIsNotShippedToAnOlderRelease(t *testing.T) {
	const remembering = "remember {}"
	for _, c := range []struct {
		name    string
		spec    string
		owner   topology.NodeID
		member  gossip.Member
		wantErr bool
	}{
		{"an older node", remembering, "", gossip.Member{State: gossip.StateAlive, Rules: state.RulesQueue}, true},
		{"an upgraded node", remembering, "", gossip.Member{State: gossip.StateAlive, Rules: state.NewestRules()}, false},
		{"an older node that has left", remembering, "", gossip.Member{State: gossip.StateLeft, Rules: state.RulesQueue}, false},
		{"no remember", "{}", "", gossip.Member{State: gossip.StateAlive, Rules: state.RulesQueue}, false},
		{"a run with --join", remembering, "caller", gossip.Member{State: gossip.StateAlive, Rules: state.RulesQueue}, false},
	} {
		c.member.ID = "b"
		p := topology.Pipeline{Owner: c.owner, Roles: []topology.Role{{Name: "ask", Spec: c.spec}}}
		err := checkRememberSupported(p, new(state.State), []gossip.Member{c.member})
		if (err != nil) != c.wantErr || c.wantErr && !strings.Contains(err.Error(), "node b has an older one") {
			t.Errorf("%s: got %v, want refused = %t", c.name, err, c.wantErr)
		}
	}
}
