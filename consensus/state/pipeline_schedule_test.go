package state

import (
	"strings"
	"testing"

	"weir/internal/formatversion"
	"weir/topology"
)

// withSchedule gives the State's only pipeline a schedule that is next due at time 100.
func withSchedule(t *testing.T, s *State, document string) *State {
	p := s.Pipelines[0].Pipeline
	p.Schedule = topology.Schedule{Cron: "@daily", Document: document}
	s = applyExpecting(t, s, Apply(p, p.Version), nil)
	if s.FeatureVersion != formatversion.Backlogs {
		t.Fatalf("a schedule leaves the rules at %d", s.FeatureVersion)
	}
	return applyExpecting(t, s, SetFirstDue(s.Pipelines[0], 100), nil)
}

func TestRunCommandsAreIdempotent(t *testing.T) {
	s := withSchedule(t, mustApply(t, &State{}, applyWithTaps("a")), "")
	var applied []Command
	step := func(c Command, number uint64, state RunState) {
		t.Helper()
		s = applyExpecting(t, s, c, nil)
		applied = append(applied, c)
		for _, c := range applied {
			s = mustApply(t, s, c)
		}
		if run := s.Pipelines[0].Runs.Newest(); run.Number != number || run.State != state {
			t.Fatalf("the run is %+v, want number %d %s", run, number, state)
		}
	}
	for n := int64(1); n <= maxRunHistory; n++ {
		step(StartDue(s.Pipelines[0], 100*n, 100*n+100, 100*n), uint64(2*n-1), RunRunning)
		if _, rejection := tryApply(t, s, StartDue(s.Pipelines[0], 100*n+100, 100*n+200, 0)); !strings.Contains(rejection, "overlap") {
			t.Fatalf("a second run gets %q", rejection)
		}
		step(EndRun(s.Pipelines[0], 100*n+1, ""), uint64(2*n-1), RunDone)
		step(StartNow(s.Pipelines[0], 100*n+2), uint64(2*n), RunRunning)
		s = mustApply(t, s, Fail("p", "broken", 3))
		step(EndRun(s.Pipelines[0], 100*n+3, ""), uint64(2*n), RunFailed)
	}
	s, _ = Restored(s, 1)
	if runs := s.Pipelines[0].Runs; len(runs.Last) != maxRunHistory || runs.SucceededMS != 1001 || runs.NextMS != 1100 || runs.Newest().ExitCode != 3 {
		t.Errorf("the runs are %+v", runs)
	}
}

func TestChangedScheduleDropsItsDueTime(t *testing.T) {
	s := withSchedule(t, mustApply(t, &State{}, applyWithTaps("a")), "")
	p := s.Pipelines[0]
	late := StartDue(p, 100, 200, 100)
	p.Schedule.Zone = "Asia/Tokyo"
	s = mustApply(t, mustApply(t, s, Apply(p.Pipeline, p.Version)), late)
	if runs := s.Pipelines[0].Runs; runs.NextMS != 0 || len(runs.Last) > 0 {
		t.Errorf("the runs are %+v", runs)
	}
}

func TestDeferredFailureAffectsOnlyItsRun(t *testing.T) {
	s := withSchedule(t, mustApply(t, &State{}, applyWithTaps("a")), "")
	s = mustApply(t, s, StartNow(s.Pipelines[0], 1))
	deferFailure := DeferRunFailure(s.Pipelines[0], Failure{Reason: "dead letters", ExitCode: 65})
	for _, want := range []RunState{RunFailed, RunDone} {
		s = mustApply(t, mustApply(t, mustApply(t, s, deferFailure), EndRun(s.Pipelines[0], 2, "")), deferFailure)
		if run := s.Pipelines[0].Runs.Newest(); run.State != want {
			t.Errorf("the run is %+v, want %s", run, want)
		}
		s = mustApply(t, s, StartNow(s.Pipelines[0], 3))
	}
}

func TestRunNeverStartsOver(t *testing.T) {
	s := mustApply(t, withSchedule(t, mustApply(t, &State{}, applyWithTaps("a")), ""), Fail("p", "lost", 1))
	s.Pipelines[0].Shards = []Shard{{Lost: true}}
	p := mustApply(t, s, StartNow(s.Pipelines[0], 1)).Pipelines[0]
	if p.Failed == nil || p.Runs.Newest().State != RunFailed {
		t.Errorf("the failure is %v, and the runs are %+v", p.Failed, p.Runs)
	}
}

func TestRunEndsWithItsJob(t *testing.T) {
	s := withSchedule(t, stateWithJobTap(t, topology.Jobs{Max: 1, History: 1}), "{}")
	s = applyExpecting(t, s, StartDue(s.Pipelines[0], 100, 200, 100), nil)
	s = applyExpecting(t, s, Cancel("p", 150, Job{ID: s.Pipelines[0].Runs.Newest().Job, Attempt: 1}), nil)
	if run := s.Pipelines[0].Runs.Newest(); run.Reason != "job cancelled" || run.EndedMS != 150 {
		t.Errorf("the run is %+v", run)
	}
	s = mustApply(t, s, Enqueue("p", Job{ID: "other", Doc: []byte("{}")}))
	s = applyExpecting(t, s, StartDue(s.Pipelines[0], 200, 300, 200), nil)
	if runs := s.Pipelines[0].Runs; runs.Newest().Reason != ErrBusy.Error() || runs.NextMS != 300 {
		t.Errorf("with a full queue the runs are %+v", runs)
	}
}
