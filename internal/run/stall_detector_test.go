package run

import (
	"testing"
	"time"

	"weir/internal/failure/reasoncode"
	"weir/node/api"
	"weir/topology"
)

// A run on a cluster fails once the last copy of a reducer's input has been missing for the grace period.
func TestRunFailsWhenLastInputCopyIsLost(t *testing.T) {
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "reduce", Kind: topology.KindWhole, Nodes: 1, Spec: "x"}}}
	for _, c := range []struct {
		owner, backup string
		done, wantErr bool
	}{
		{"", "", false, false},
		{"alive", "", false, false},
		{"dead", "alive", false, false},
		{"dead", "left", false, true},
		{"dead", "", false, true},
		{"dead", "", true, false},
	} {
		st := api.Status{Quorum: true, Pipelines: []api.Pipeline{{
			Name:   "p",
			Taps:   []api.Tap{{Role: "reduce", Partition: "shard-0", Node: c.owner, Done: c.done}},
			Shards: []api.Shard{{Role: "reduce", Partition: "shard-0", Owner: c.owner, Backup: c.backup}},
		}}}
		for _, state := range []string{"alive", "dead", "left"} {
			standby := map[string]string{"p/reduce": "it stands by"}
			st.Nodes = append(st.Nodes, api.Node{ID: state, State: state, Tags: []string{topology.TagExec}, NotRunning: standby,
				NotRunningCodes: map[string]reasoncode.Code{"p/reduce": reasoncode.Other}})
		}
		d, now := new(stallDetector), time.Now()
		if first, later := d.check(p, st, now), d.check(p, st, now.Add(stallGracePeriod)); first != nil || (later != nil) != c.wantErr {
			t.Errorf("%+v: at once %v, later %v", c, first, later)
		}
	}
}

func TestRunFailsOnlyOnPermanentStartError(t *testing.T) {
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "reduce", Kind: topology.KindWhole, Nodes: 1, Spec: "x"}}}
	for reason, want := range map[reasoncode.Code]bool{
		reasoncode.AwaitingFiles: false, reasoncode.AwaitingPlacement: false, reasoncode.Other: true,
	} {
		n := api.Node{ID: "a", State: "alive", Tags: []string{topology.TagExec},
			NotRunning: map[string]string{"p/reduce": "any text"}, NotRunningCodes: map[string]reasoncode.Code{"p/reduce": reason}}
		st := api.Status{Quorum: true, Nodes: []api.Node{n}}
		d, now := new(stallDetector), time.Now()
		_ = d.check(p, st, now)
		err := d.check(p, st, now.Add(time.Hour))
		if (err != nil) != want {
			t.Errorf("%s: the run ends with %v, want an end: %t", reason, err, want)
		}
	}
}
