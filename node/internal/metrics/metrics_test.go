package metrics

import (
	"encoding/json"
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/failure/reasoncode"
	"weir/internal/responsecache"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/topology"
)

func TestBacklogAndScheduleMetrics(t *testing.T) {
	p := state.Pipeline{Runs: state.Runs{NextMS: 120_000, SucceededMS: 61_500}}
	p.Name, p.Schedule.Cron = "p", "* * * * *"
	p.Roles = []topology.Role{{Name: "accept", Kind: topology.KindTap, Jobs: &topology.Jobs{Max: 3}}}
	doc := []byte("1")
	command, _ := json.Marshal(state.Enqueue("p",
		state.Job{ID: "a", Doc: doc, AcceptedMS: 1}, state.Job{ID: "b", Doc: doc, AcceptedMS: 1}, state.Job{ID: "later", Doc: doc, AcceptedMS: 1, AtMS: 2}))
	s, refused, err := state.Next(&state.State{Pipelines: []state.Pipeline{p}}, &state.Entry{Index: 1, Command: command})
	if refused != nil || err != nil {
		t.Fatal(refused, err)
	}
	text, err := Scrape{State: s}.Text()
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		`weir_jobs{pipeline="p",state="accepted"} 2`,
		`weir_jobs{pipeline="p",state="scheduled"} 1`,
		`weir_schedule_last_success_timestamp_seconds{pipeline="p"} 61.5`,
		`weir_schedule_next_run_timestamp_seconds{pipeline="p"} 120`,
	} {
		if !strings.Contains(string(text), "\n"+line+"\n") {
			t.Errorf("no line %s", line)
		}
	}
}

// A role is reported twice while its pipeline changes. A role that makes no calls has no call samples.
func TestCallMetrics(t *testing.T) {
	model := report.Role{Pipeline: "p", Role: "model", Calls: responsecache.Calls{Made: 7, Repeated: 2, Remembered: 3}}
	node := report.Node{ID: "a", Roles: []report.Role{model, model, {Pipeline: "p", Role: "out"}}}
	text, err := Scrape{State: new(state.State), Reports: map[topology.NodeID]report.Node{"a": node}}.Text()
	if err != nil {
		t.Fatal(err)
	}
	var got strings.Builder
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "weir_calls_total") {
			got.WriteString(line)
		}
	}
	const want = `weir_calls_total{node="a",pipeline="p",role="model",what="made"} 14
weir_calls_total{node="a",pipeline="p",role="model",what="remembered"} 6
weir_calls_total{node="a",pipeline="p",role="model",what="repeated"} 4
`
	if got.String() != want {
		t.Errorf("got\n%swant\n%s", &got, want)
	}
}

// A node that was ephemeral or has been evicted must not trigger an alert.
func TestFailureMetrics(t *testing.T) {
	p := state.Pipeline{Shards: []state.Shard{{Role: "sum", Owner: state.Replica{Node: "a"}}}}
	p.Name, p.Roles = "p", []topology.Role{{Name: "work"}}
	s := &state.State{Pipelines: []state.Pipeline{p}, Roster: []topology.Node{{ID: "a"}}, Departed: []state.Departure{{ID: "evicted", GaveUp: true}}}
	edge := report.Edge{Unhealthy: []api.SickNode{{Role: "work", Node: "spot", Cause: "hung", State: api.SickOut}}}
	a := report.Node{
		ID: "a", Idle: map[string]string{"p/work": "it has another mode"}, SickDisk: api.SickDisk{Cause: "full"},
		IdleCodes: map[string]reasoncode.Code{"p/work": reasoncode.Other},
		Roles:     []report.Role{{Pipeline: "p", Role: "in", Edges: []report.Edge{edge}}},
	}
	text, err := Scrape{
		State: s, Reports: map[topology.NodeID]report.Node{"a": a}, Pipelines: []api.Pipeline{{Name: "p", State: "waiting"}},
		Members: []gossip.Member{
			{ID: "server", State: gossip.StateDead}, {ID: "evicted", State: gossip.StateDead},
			{ID: "spot", State: gossip.StateDead, Tags: []string{topology.TagEphemeral}},
		},
	}.Text()
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		`weir_pipeline_state{pipeline="p",state="waiting"} 1`,
		`weir_pipeline_state{pipeline="p",state="running"} 0`,
		`weir_role_refused{node="a",pipeline="p",role="work"} 1`,
		`weir_state_copies{pipeline="p",role="sum",shard="0"} 1`,
		`weir_state_copies_wanted{pipeline="p",role="sum",shard="0"} 2`,
		`weir_gossip_members{state="dead"} 1`,
		`weir_disk_sick{cause="full",node="a"} 1`,
		`weir_peer_sick{cause="hung",node="a",peer="spot",pipeline="p",role="work"} 0`,
	} {
		if !strings.Contains(string(text), "\n"+line+"\n") {
			t.Errorf("no line %s", line)
		}
	}
}
