package metrics

import (
	"encoding/json"
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

func TestBacklogAndSchedule(t *testing.T) {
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
