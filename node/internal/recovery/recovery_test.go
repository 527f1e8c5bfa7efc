package recovery

import (
	"fmt"
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

// In every case, the recovery has lost the log entries from 11 to 99.
func TestCorrectionsAfterRecovery(t *testing.T) {
	replica := func(id topology.NodeID) state.Replica {
		if id == "" {
			return state.Replica{}
		}
		return state.Replica{Node: id, Store: uint64(id[0])}
	}
	shard := func(born, epoch uint64, owner, backup topology.NodeID) []state.Shard {
		return []state.Shard{{Role: "win", CreatedIndex: born, Epoch: epoch, Owner: replica(owner), Backup: replica(backup)}}
	}
	graph, _ := topology.Parse("in -> win -> out")
	stateOf := func(shards []state.Shard, claims ...state.Claim) *state.State {
		return &state.State{Pipelines: []state.Pipeline{{
			Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
				{Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink}, {Name: "win", Kind: topology.KindWhole},
			}},
			Shards: shards, Claims: claims,
		}}}
	}
	read := state.Claim{Role: "in", Partition: "f"}
	spool := state.Claim{Role: "win", Partition: "o:result", Number: 20, Gen: 7}
	alone := stateOf(shard(5, 20, "o", ""), read)
	for name, tc := range map[string]struct {
		old    *state.State
		now    []state.Shard
		serves string
		ranOn  bool
		failed bool
		late   bool
		want   string
	}{
		"the log knew all":            {old: stateOf(shard(5, 9, "o", "b"), read), now: shard(5, 120, "x", ""), serves: "in"},
		"the copy was current":        {old: stateOf(shard(5, 20, "o", "b"), read), now: shard(5, 120, "b", ""), serves: "in"},
		"the backup is outdated":      {old: alone, now: shard(5, 100, "o", "b"), serves: "in", want: "lost b"},
		"its owner may return":        {old: alone, now: shard(5, 110, "o", ""), serves: "in"},
		"its owner stays away":        {old: alone, now: shard(5, 110, "o", ""), serves: "in", late: true, want: "fail"},
		"the owner is outdated":       {old: alone, now: shard(5, 120, "b", ""), serves: "in", want: "fail"},
		"the pipeline has failed":     {old: alone, now: shard(5, 120, "b", ""), serves: "in", failed: true, want: "lost b"},
		"it has started over":         {old: alone, now: shard(130, 130, "b", ""), serves: "in"},
		"the old owner restarts":      {old: alone, now: shard(5, 120, "b", ""), serves: "win"},
		"the old owner has run on":    {old: alone, now: shard(5, 120, "b", ""), serves: "win", ranOn: true, want: "fail"},
		"the sink has run on":         {old: alone, now: shard(5, 120, "b", ""), serves: "out", ranOn: true, want: "fail"},
		"the tap cannot read again":   {old: stateOf(shard(5, 20, "o", "")), now: shard(5, 120, "b", ""), serves: "win", want: "fail"},
		"the log lacks the shard":     {old: stateOf(shard(15, 20, "o", ""), read), serves: "in", want: "fail"},
		"the log lacks a spool claim": {old: stateOf(nil, read, spool), serves: "in", want: "fail"},
	} {
		self := topology.Node{ID: "n", Boot: 2, Roles: []string{tc.serves}}
		old, now := *tc.old, stateOf(tc.now, read)
		now.Gaps = []state.Gap{{After: 10, Before: 100}}
		if tc.ranOn {
			old.Roster = []topology.Node{self}
		}
		if tc.failed {
			now.Pipelines[0].Failed = new(state.Failure)
		}
		var got []string
		for _, c := range Corrections(&old, now, self, tc.late) {
			if c.Cmd.Failure != nil {
				got = append(got, "fail")
			}
			for _, change := range c.Cmd.Changes {
				got = append(got, fmt.Sprint(change.Kind, " ", change.Replica.Node))
			}
		}
		if strings.Join(got, ", ") != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
