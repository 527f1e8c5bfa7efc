package orchestrator

import (
	"testing"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/topology"
)

func TestDueCommand(t *testing.T) {
	const minute = 60_000
	running := []state.Run{{State: state.RunRunning}}
	for name, tt := range map[string]struct {
		p         consensus.Pipeline
		due, next int64 // next is 0 if no command is expected
	}{
		"new":     {consensus.Pipeline{}, 0, 10 * minute},
		"early":   {consensus.Pipeline{Runs: state.Runs{NextMS: 10 * minute}}, 0, 0},
		"due":     {consensus.Pipeline{Runs: state.Runs{NextMS: 9 * minute}}, 9 * minute, 10 * minute},
		"missed":  {consensus.Pipeline{Runs: state.Runs{NextMS: minute}}, 9 * minute, 10 * minute},
		"paused":  {consensus.Pipeline{Runs: state.Runs{NextMS: minute}, Paused: true}, 0, 0},
		"running": {consensus.Pipeline{Runs: state.Runs{NextMS: minute, Last: running}}, 0, 0},
	} {
		tt.p.Schedule.Cron = "* * * * *"
		c, due := dueCommand(tt.p, time.UnixMilli(10*minute-1))
		if due != (tt.next != 0) || due && (c.Run.DueMS != tt.due || c.Run.NextMS != tt.next) {
			t.Errorf("%s: the command has %+v", name, c.Run)
		}
	}
}

func TestScheduleRequiresUpgradedNodes(t *testing.T) {
	p := topology.Pipeline{Schedule: topology.Schedule{Cron: "@daily"}}
	s := &consensus.State{Rules: 1, Roster: []topology.Node{{ID: "a"}}}
	for rules, refused := range map[int]bool{1: true, consensus.RulesQueue: false} {
		if err := CheckRelease(p, s, []gossip.Member{{ID: "a", State: gossip.StateAlive, Rules: rules}}); (err != nil) != refused {
			t.Errorf("beside a node with rules %d: %v", rules, err)
		}
	}
}
