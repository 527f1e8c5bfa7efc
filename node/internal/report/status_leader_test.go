package report

import (
	"testing"
	"time"

	"weir/node/api"
	"weir/topology"
)

func TestIsLeaderGone(t *testing.T) {
	for name, test := range map[string]struct {
		responded    bool
		state        string
		sinceContact time.Duration
		want         bool
	}{
		"distant":                         {true, "alive", 2 * time.Second, false},
		"too busy to respond":             {false, "suspect", 0, false},
		"silent":                          {false, "suspect", 2 * time.Second, true},
		"its successor has yet to commit": {false, "dead", 0, true},
	} {
		survey := Survey{Answered: map[topology.NodeID]bool{"n1": test.responded}}
		st := api.Status{Leader: "n1", Nodes: []api.Node{{ID: "n1", State: test.state}, {ID: "n2", State: "dead"}}}
		if got := survey.IsLeaderGone(st, test.sinceContact); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
