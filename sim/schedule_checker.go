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
	"weir/sim/internal/check"
	"weir/sim/internal/load"
	"weir/topology"
)

const (
	// keywordSchedule starts the scenario statement that gives the pipeline a cron schedule.
	keywordSchedule = "schedule"
	// maxRunStartDelay is how long one node may be the leader without starting a run that is due. It allows for several
	// Raft commits on a bad network.
	maxRunStartDelay = 5 * time.Second
)

// The properties that a scheduleChecker verifies, as indexes into scheduleChecker.properties.
const (
	propertyRunsOnce = iota
	propertyNoOverlap
	propertyStartsInTime
	propertyDeliversInput
)

// Schedules reports whether the text of a scenario has a "schedule" statement. Such a scenario cannot run the real roles
// of a pipeline file, only the simulator's stand-ins, which process generated records.
func Schedules(text string) bool {
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 0 && words[0] == keywordSchedule {
			return true
		}
	}
	return false
}

// checkSchedule rejects the parts of a scenario that cannot be combined with a schedule.
func (s *Scenario) checkSchedule() error {
	if s.Schedule == "" {
		return nil
	}
	for _, st := range s.steps {
		// Reject the statements that run the pipeline again by hand, or that recover from a lost quorum. verb is the keyword
		// with which a statement begins.
		if st.action.verb == verbRerun || st.action.verb == verbRecover {
			return &ScenarioError{s.Name, st.line, st.action.verb + " cannot be simulated with a schedule: leave one of them out"}
		}
	}
	if !s.Disks {
		return errors.New("a schedule needs the data directories of earlier runs: add a line \"disks\"")
	}
	// Each scheduled run continues the input where the previous run stopped. A tap with Live set cannot do that, because
	// its input cannot be read again.
	if slices.ContainsFunc(s.Roles, func(r load.Role) bool { return r.Live }) {
		return errors.New("a schedule needs taps that end: remove live")
	}
	return nil
}

// scheduleChecker verifies that a pipeline with a cron schedule runs when it should: at most once for each time at which
// it is due, never overlapping, without undue delay, and to completion. If several due times have passed, only the
// latest gets a run. In this file, a run is one such execution of the pipeline within a simulation.
//
// The checker periodically gets each node's view, a snapshot of what the node knows about the cluster. It computes the
// due times independently. A nil *scheduleChecker stands for a scenario without a schedule, and checks nothing.
type scheduleChecker struct {
	dueTimes         cron.Schedule
	unackedPartition func(before time.Time) string // names a partition with an unacked record from before that time, or returns ""
	startedAt        time.Time                     // when the simulation started

	runs      []api.Run // the runs seen so far; run n is at index n-1
	nextDueAt time.Time // the first due time without a run; zero until the cluster has activated the schedule

	term           uint64    // the term of the leader to which startableSince refers
	startableSince time.Time // since when that leader could have started a run; zero if it cannot

	violations []check.Violation
	properties []check.Property
}

// newScheduleChecker returns a checker for a cron expression, or nil if the expression is empty.
func newScheduleChecker(cronExpr string, unackedPartition func(time.Time) string) (*scheduleChecker, error) {
	if cronExpr == "" {
		return nil, nil
	}
	dueTimes, err := cron.Parse(cronExpr, "")
	// Rule is the identifier under which reports list a property, and Promise is its description.
	return &scheduleChecker{dueTimes: dueTimes, unackedPartition: unackedPartition, startedAt: time.Now(), properties: []check.Property{
		propertyRunsOnce:      {Rule: "I36", Unit: "run", Promise: "a run is for the latest due time, and no due time runs twice"},
		propertyNoOverlap:     {Rule: "I27", Unit: "run", Promise: "runs never overlap"},
		propertyStartsInTime:  {Rule: "I28", Unit: "sample", Promise: "while there is a quorum, a due run starts as soon as the last one has ended"},
		propertyDeliversInput: {Rule: "I29", Unit: "run", Promise: "a run ends, and is done only when the input from before its start is acked"},
	}}, err
}

// checkProperty counts one check of a property, which has failed unless ok is set. Only the first violation of each
// property is recorded in detail.
func (c *scheduleChecker) checkProperty(property int, ok bool, format string, args ...any) {
	p := &c.properties[property]
	p.Checks++
	if ok {
		return
	}
	p.Violations++
	if p.Violations == 1 {
		c.violations = append(c.violations, check.Violation{Rule: p.Rule, At: time.Since(c.startedAt), Text: fmt.Sprintf(format, args...)})
	}
}

// observe checks the views of all running nodes at one moment. paused says that the pipeline may be paused.
func (c *scheduleChecker) observe(views []node.View, paused bool, conditions check.Conditions) {
	if c == nil {
		return
	}
	var term uint64
	for _, v := range views {
		for _, s := range v.Schedules {
			for _, run := range slices.Backward(s.Runs) {
				c.observeRun(run)
			}
			if c.nextDueAt.IsZero() && s.NextMS != 0 { // NextMS is the next due time, in Unix milliseconds
				c.nextDueAt = c.dueTimes.Next(time.Now())
			}
			if v.Leads && v.Quorum { // the node is the leader, and in contact with a quorum
				term = max(term, v.Term)
			}
		}
	}
	switch now := time.Now(); {
	case term == 0 || paused || c.isRunning() || now.Before(c.nextDueAt):
		c.startableSince = time.Time{}
	case c.startableSince.IsZero() || term != c.term:
		c.startableSince, c.term = now, term
	}
	if limit := conditions.Extend(maxRunStartDelay, check.ElectionExchanges); !c.startableSince.IsZero() {
		c.checkProperty(propertyStartsInTime, time.Since(c.startableSince) <= limit,
			"run %d is overdue, though one node has led for %v", len(c.runs)+1, limit)
	}
}

// observeRun checks one run as a node reports it, and records its end.
func (c *scheduleChecker) observeRun(run api.Run) {
	if run.Number > uint64(len(c.runs)) {
		c.checkNewRun(run)
	}
	known := &c.runs[min(run.Number, uint64(len(c.runs)))-1]
	if run.DueMS != known.DueMS || run.StartedMS != known.StartedMS {
		c.checkProperty(propertyRunsOnce, false, "run %d has started twice", run.Number)
	}
	if run.Ended() && !known.Ended() {
		*known = run
		unacked := c.unackedPartition(time.UnixMilli(run.StartedMS))
		c.checkProperty(propertyDeliversInput, run.State == api.RunFailed || unacked == "",
			"run %d is done, but older input of %s is not acked", run.Number, unacked)
	}
}

// checkNewRun checks and records a run that is seen for the first time.
func (c *scheduleChecker) checkNewRun(run api.Run) {
	prev := c.latestRun()
	c.properties[propertyStartsInTime].Checks++ // The sample that shows the run ends the wait for it.
	due, start := time.UnixMilli(run.DueMS), time.UnixMilli(run.StartedMS)
	c.nextDueAt, c.startableSince = c.dueTimes.Next(due), time.Time{}
	isLatestDue := c.dueTimes.Next(due.Add(-time.Millisecond)).Equal(due) && !start.Before(due) && start.Before(c.nextDueAt)
	c.checkProperty(propertyRunsOnce, isLatestDue && run.DueMS > prev.DueMS,
		"run %d starts at %v for %v, which is not the latest due time, or has had its run", run.Number, start.Sub(c.startedAt), due.Sub(c.startedAt))
	c.checkProperty(propertyNoOverlap, !c.isRunning() && prev.EndedMS <= run.StartedMS, "run %d starts before run %d has ended", run.Number, prev.Number)
	run.State = api.RunRunning // so that observeRun checks the end of the run
	c.runs = append(c.runs, run)
}

func (c *scheduleChecker) latestRun() api.Run {
	if c == nil || len(c.runs) == 0 {
		return api.Run{}
	}
	return c.runs[len(c.runs)-1]
}

func (c *scheduleChecker) isRunning() bool { return c.latestRun().State == api.RunRunning }

// hasUnfinishedRun reports whether a run is still running that started before the scenario ended. length is the
// scenario's duration.
func (c *scheduleChecker) hasUnfinishedRun(length time.Duration) bool {
	return c.isRunning() && time.UnixMilli(c.latestRun().StartedMS).Sub(c.startedAt) <= length
}

// finish adds the runs and the results of the checks to res. An unfinished run is a violation only with canFinish,
// because a run may legitimately wait for a node that stays down.
func (c *scheduleChecker) finish(res *Result, length time.Duration, canFinish bool) {
	if c == nil {
		return
	}
	if canFinish && c.hasUnfinishedRun(length) {
		c.checkProperty(propertyDeliversInput, false, "run %d does not end, though all faults are over", len(c.runs))
	}
	res.Runs = c.runs
	res.Violations = append(res.Violations, c.violations...)
	res.Properties = append(res.Properties, c.properties...)
}

// hasNeededNodes reports whether every role has a running node, and no node is down that has input or state of its own.
func (c *simCluster) hasNeededNodes(roles []load.Role) bool {
	for _, r := range roles {
		serves := func(m *member) bool { return slices.Contains(m.roles, r.Name) }
		isMissing := func(m *member) bool { return serves(m) && m.current == nil }
		needsAll := r.Kind == topology.KindTap || r.Kind == topology.KindWhole || r.Tagged > 0
		if !slices.ContainsFunc(c.runningMembers(), serves) || needsAll && slices.ContainsFunc(c.members, isMissing) {
			return false
		}
	}
	return true
}
