package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/internal/failure/exitcode"
	"weir/node/api"
	"weir/topology"
)

// This file decides when a run of a scheduled pipeline has finished, or cannot start. The Raft log alone cannot show
// that: when a run starts, all partitions are still marked as done from the previous run, until a tap has checked for
// new input. So the decision also needs a Survey, the result of polling all nodes for their status reports.
// Survey.Last holds the latest report of each node.

// CannotStart returns the prefix of the message with which a node reports that it could not create a role for the
// current run. A node's report has such messages in its map Idle, which gives the reason for each role that is not
// running.
func CannotStart(p state.Pipeline) string {
	return fmt.Sprintf("it cannot start for run %d", p.Runs.Newest().Number)
}

// TakesPart reports whether node n serves any role of p.
func TakesPart(n topology.Node, p state.Pipeline) bool {
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return p.ServedBy(n, r.Name) })
}

// RunFinished reports whether all input of the current run has been read and acked. It is false while a node of p has not
// responded to the poll, or while p or a part of it is draining.
func (v Survey) RunFinished(s *state.State, p state.Pipeline) bool {
	unresponsive := func(n topology.Node) bool { return TakesPart(n, p) && !v.Answered[n.ID] }
	// sourceEnded reports whether all partitions of such a role are done. For the current run, that first requires
	// hasJoinedRun.
	isActiveSource := func(r topology.Role) bool { return r.Kind.IsSource() && !v.sourceEnded(s, p, r) }
	return p.Runs.Running() && !p.IsEnding() && !slices.ContainsFunc(s.Roster, unresponsive) && !slices.ContainsFunc(p.Roles, isActiveSource)
}

// hasJoinedRun reports whether role r has started for the current run on at least one node, and on every node that may
// have input of its own.
func (v Survey) hasJoinedRun(s *state.State, p state.Pipeline, r topology.Role) bool {
	// All roles restart for each run. Round counts those restarts, so it shows which run a role was started for.
	inRun := func(reported Role) bool {
		return reported.Pipeline == p.Name && reported.Role == r.Name && reported.Round == p.Round()
	}
	started := false
	for _, n := range s.Roster {
		switch {
		case slices.ContainsFunc(v.Last[n.ID].Roles, inRun):
			started = true
		// A role is Shared if all its nodes see the same input. Otherwise each node has input of its own, and so must start
		// the role. The exception is a standby node of a role that has reached its limit of nodes. MayServe returns an error
		// for such a node.
		case p.ServedBy(n, r.Name) && !r.Shared && p.MayServe(r, n.ID) == nil:
			return false
		}
	}
	return started
}

// Unstartable returns the reason why the current run cannot start, or "" if there is none. A run cannot start if a role
// has failed to start and no other node can do its work. A node can stand in for another one's tap only if the tap is
// Shared, which means that all nodes see the same input.
func (v Survey) Unstartable(s *state.State, p state.Pipeline) string {
	for _, r := range p.Roles {
		reason, hasFallback := "", false
		for _, n := range s.Roster {
			switch last, name := v.Last[n.ID], p.Name+"/"+r.Name; {
			case last.failedToStart(name, p.Runs.Newest().Number):
				cause := strings.TrimPrefix(last.Idle[name], CannotStart(p)+": ")
				reason = fmt.Sprintf("role %s cannot start on %s: %s", r.Name, n.ID, strings.TrimPrefix(cause, "role "+r.Name+": "))
			case p.ServedBy(n, r.Name):
				hasFallback = r.Shared || r.Kind != topology.KindTap
			}
		}
		if reason != "" && !hasFallback {
			return reason
		}
	}
	return ""
}

// RunLacks checks whether the output of a finished run is incomplete, because files were unreadable or lines failed. It
// returns the Failure to record for such a run, or the zero Failure if the output is complete.
func (v Survey) RunLacks(s *state.State, p state.Pipeline) state.Failure {
	status := v.Pipeline(s, p, nil)
	for _, t := range status.Taps {
		if t.Files.Unreadable > 0 {
			return state.Failure{Reason: fmt.Sprintf("role %s cannot read %s", t.Role, t.Unreadable), ExitCode: exitcode.Failed}
		}
	}
	if status.FailedLines > 0 {
		return state.Failure{Reason: api.Plural(status.FailedLines, "line") + " failed: see weir dead list", ExitCode: exitcode.Data}
	}
	return state.Failure{}
}

// Schedule returns the schedule of a pipeline with its recent runs, or nil if it has no schedule.
func Schedule(p state.Pipeline) *api.Schedule {
	if p.Schedule.Cron == "" {
		return nil
	}
	out := &api.Schedule{
		Cron: p.Schedule.Cron, Zone: cmp.Or(p.Schedule.Zone, "UTC"), NextMS: p.Runs.NextMS, LastSuccessMS: p.Runs.SucceededMS, Runs: []api.Run{},
	}
	for _, r := range slices.Backward(p.Runs.Last) {
		// Some schedules submit a job in each run, instead of letting taps read. The reason why such a job failed may quote its
		// document. Hide that reason, because the status can be read without an API token.
		if r.Job != "" && r.State == state.RunFailed {
			r.Reason = "its job did not succeed"
		}
		out.Runs = append(out.Runs, Run(r))
	}
	return out
}

// Run converts a run to its API form.
func Run(r state.Run) api.Run {
	run := api.Run{
		Number: r.Number, State: api.RunState(r.State), DueMS: r.DueMS, StartedMS: r.StartedMS, EndedMS: r.EndedMS, Reason: r.Reason, Job: r.Job,
	}
	if r.State == state.RunFailed {
		run.ExitCode = cmp.Or(r.ExitCode, 1)
	}
	return run
}
