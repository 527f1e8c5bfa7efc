package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/internal/base/cron"
	"weir/node"
	"weir/node/api"
	"weir/sim/check"
	"weir/sim/load"
)

const (
	// wordSchedule begins the statement with the cron line.
	wordSchedule = "schedule"
	// startMax is how long one node may lead while a run is due and could start. That is several commits on a bad network.
	startMax = 5 * time.Second
)

// The promises of a schedule, as indexes of runWatch.properties.
const (
	promiseOnce = iota
	promiseApart
	promiseStarts
	promiseDelivers
)

// Schedules reports whether the text of a scenario has a schedule, which needs synthetic work.
func Schedules(text string) bool {
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 0 && words[0] == wordSchedule {
			return true
		}
	}
	return false
}

// checkSchedule refuses what does not go with a schedule.
func (s *Scenario) checkSchedule() error {
	if s.Schedule == "" {
		return nil
	}
	for _, st := range s.steps {
		if st.act.verb == verbRerun || st.act.verb == verbRecover {
			return &ScenarioError{s.Name, st.line, st.act.verb + " cannot be simulated with a schedule: leave one of them out"}
		}
	}
	if !s.Disks {
		return errors.New("a schedule needs the data dirs of earlier runs: add a line \"disks\"")
	}
	if slices.ContainsFunc(s.Roles, func(r load.Role) bool { return r.Live }) {
		return errors.New("a schedule needs taps that end: take away live")
	}
	return nil
}

// runWatch checks the runs of a schedule against samples of what the nodes know. It keeps its own account of the due times.
// A nil runWatch is that of a scenario without a schedule.
type runWatch struct {
	times       cron.Schedule
	undelivered func(before time.Time) string // as in load.Workload
	began       time.Time

	runs []api.Run // by number, from 1
	owed time.Time // the first due time without a run; zero = the cluster has not armed the schedule

	term uint64    // of the leader of the last sample
	idle time.Time // since when that leader could have started a run; zero = it cannot

	violations []check.Violation
	properties []check.Property
}

func newRunWatch(line string, undelivered func(time.Time) string) (*runWatch, error) {
	if line == "" {
		return nil, nil
	}
	times, err := cron.Parse(line, "")
	return &runWatch{times: times, undelivered: undelivered, began: time.Now(), properties: []check.Property{
		promiseOnce:     {Rule: "I26", Unit: "run", Promise: "a run is for the latest due time, and no due time runs twice"},
		promiseApart:    {Rule: "I27", Unit: "run", Promise: "runs never overlap"},
		promiseStarts:   {Rule: "I28", Unit: "sample", Promise: "while there is a quorum, a due run starts as soon as the last one has ended"},
		promiseDelivers: {Rule: "I29", Unit: "run", Promise: "a run ends, and is done only when the input from before its start is acked"},
	}}, err
}

// expect counts a check, and notes the first violation of each promise.
func (w *runWatch) expect(promise int, kept bool, format string, args ...any) {
	p := &w.properties[promise]
	p.Checks++
	if kept {
		return
	}
	p.Violations++
	if p.Violations == 1 {
		w.violations = append(w.violations, check.Violation{Rule: p.Rule, At: time.Since(w.began), Text: fmt.Sprintf(format, args...)})
	}
}

// see takes the views of all living nodes at one moment.
func (w *runWatch) see(views []node.View, paused bool) {
	if w == nil {
		return
	}
	var term uint64
	for _, v := range views {
		for _, s := range v.Schedules {
			for _, run := range slices.Backward(s.Runs) {
				w.seeRun(run)
			}
			if w.owed.IsZero() && s.NextMS != 0 {
				w.owed = w.times.Next(time.Now())
			}
			if v.Leads && v.Quorum {
				term = max(term, v.Term)
			}
		}
	}
	switch now := time.Now(); {
	case term == 0 || paused || w.running() || now.Before(w.owed):
		w.idle = time.Time{}
	case w.idle.IsZero() || term != w.term:
		w.idle, w.term = now, term
	}
	w.expect(promiseStarts, w.idle.IsZero() || time.Since(w.idle) <= startMax,
		"run %d is overdue, though one node has led for %v", len(w.runs)+1, startMax)
}

func (w *runWatch) seeRun(run api.Run) {
	if run.Number > uint64(len(w.runs)) {
		w.started(run)
	}
	known := &w.runs[min(run.Number, uint64(len(w.runs)))-1]
	if run.DueMS != known.DueMS || run.StartedMS != known.StartedMS {
		w.expect(promiseOnce, false, "run %d has started twice", run.Number)
	}
	if run.Ended() && !known.Ended() {
		*known = run
		left := w.undelivered(time.UnixMilli(run.StartedMS))
		w.expect(promiseDelivers, run.State == api.RunFailed || left == "", "run %d is done, but older input of %s is not acked", run.Number, left)
	}
}

func (w *runWatch) started(run api.Run) {
	before := w.newest()
	due, start := time.UnixMilli(run.DueMS), time.UnixMilli(run.StartedMS)
	w.owed, w.idle = w.times.Next(due), time.Time{}
	latest := w.times.Next(due.Add(-time.Millisecond)).Equal(due) && !start.Before(due) && start.Before(w.owed)
	w.expect(promiseOnce, latest && run.DueMS > before.DueMS,
		"run %d starts at %v for %v, which is not the latest due time, or has had its run", run.Number, start.Sub(w.began), due.Sub(w.began))
	w.expect(promiseApart, !w.running() && before.EndedMS <= run.StartedMS, "run %d starts before run %d has ended", run.Number, before.Number)
	run.State = api.RunRunning // seeRun checks its end.
	w.runs = append(w.runs, run)
}

func (w *runWatch) newest() api.Run {
	if w == nil || len(w.runs) == 0 {
		return api.Run{}
	}
	return w.runs[len(w.runs)-1]
}

func (w *runWatch) running() bool { return w.newest().State == api.RunRunning }

// lingers reports whether a run that began within so long of the scenario has not ended.
func (w *runWatch) lingers(length time.Duration) bool {
	return w.running() && time.UnixMilli(w.newest().StartedMS).Sub(w.began) <= length
}

// conclude adds the runs and their checks to a result. If a node stays away, a run may rightly wait for it.
func (w *runWatch) conclude(res *Result, length time.Duration, allUp bool) {
	if w == nil {
		return
	}
	if allUp && w.lingers(length) {
		w.expect(promiseDelivers, false, "run %d does not end, though all faults are over", len(w.runs))
	}
	res.Runs = w.runs
	res.Violations = append(res.Violations, w.violations...)
	res.Properties = append(res.Properties, w.properties...)
}
