package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/sim/internal/check"
)

// shutdownTimeout is how long the nodes of a finished pipeline run may take to stop. "weir up" kills them after that.
const shutdownTimeout = 3 * time.Second

// validateRerun checks that the scenario step "rerun" has no arguments, and that the scenario gives its nodes data
// directories, in which the next run finds what the first has read.
func (p *scenarioParser) validateRerun(words []string) error {
	switch {
	case len(words) > 0:
		return fmt.Errorf("rerun: %q has no meaning here", words[0])
	case !p.s.Disks:
		return errors.New("rerun needs the data directories of the first run: add a line \"disks\"")
	}
	return nil
}

// hasRerun reports whether the scenario runs the pipeline more than once.
func (s *Scenario) hasRerun() bool {
	return slices.ContainsFunc(s.steps, func(st scenarioStep) bool { return st.action.verb == verbRerun })
}

// startRerun executes a "rerun" step. That simulates a user who runs a finished pipeline again
// over input that has grown. startRerun ends the input of the current run, and waits until all records are acked. It
// then waits for check.DeliveryMax, the longest time that a message takes to cross a link, so that none is still on
// its way. Then it calls restartPipeline.
func (d *scenarioDriver) startRerun(st scenarioStep) {
	if d.rerunPending {
		d.skipStep(st, "the last run has not ended yet")
		return
	}
	d.rerunPending = true
	d.cluster.workload.EndInput()
	timelineRow, lastBusyAt := d.addToTimeline(st, "", false), d.net.Now()
	var poll func() error
	poll = func() error {
		now := d.net.Now()
		if !d.cluster.workload.Settled() || d.activeReplays.Load() > 0 { // some records are unread or unacked, or dead letters are being replayed
			lastBusyAt = now
		}
		switch {
		case d.finished:
		case now-lastBusyAt > check.DeliveryMax:
			// The nodes either shut down gracefully or are killed.
			d.restartPipeline(timelineRow, st.randomBits(d.cluster.seed)%2 == 0)
		default:
			d.runAt(now+settlePollInterval, poll)
		}
		return nil
	}
	d.runAt(lastBusyAt, poll)
}

// restartPipeline drains or kills all nodes, appends to the inputs, and starts the nodes again. timelineRow is the
// index of the step in the timeline. The members of the simulated cluster are all its nodes, running or not, and have
// nothing to do with gossip.
func (d *scenarioDriver) restartPipeline(timelineRow int, graceful bool) {
	c, delay := d.cluster, restartDelay
	toRestart := c.runningMembers()
	for _, m := range toRestart {
		if graceful {
			c.drain(m)
			delay = shutdownTimeout
		} else {
			c.kill(m)
		}
	}
	allMembers := slices.Clone(c.members)
	// Keep other steps from starting a node before the inputs have grown. While startBlockers is positive, an attempt to
	// start the node only sets its startPending. Such a node is then started with the others.
	for _, m := range allMembers {
		m.startBlockers++
	}
	d.lastFaultEndAt = d.net.Now()
	d.runAt(d.net.Now()+delay, func() error {
		for _, m := range allMembers {
			c.forceStop(m)
			if m.startBlockers--; m.startPending && !slices.Contains(toRestart, m) {
				toRestart = append(toRestart, m)
			}
		}
		c.workload.Append()
		// Record the step's end time in the timeline, which lists all steps as faults.
		d.rerunPending, d.timeline.Faults[timelineRow].To = false, d.net.Now()
		d.restartMembers(toRestart)
		return nil
	})
}
