package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/exitcode"
	"weir/node/api"
	"weir/topology"
)

// When a run of a schedule is over. The log cannot tell: it has all partitions as done until a tap has looked for new input.

// CannotStart begins the text in Node.Idle of a role that could not be made for the present run.
func CannotStart(p consensus.Pipeline) string {
	return fmt.Sprintf("it cannot start for run %d", p.Runs.Newest().Number)
}

// TakesPart reports whether a node serves any role of a pipeline.
func TakesPart(n topology.Node, p consensus.Pipeline) bool {
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return p.ServedBy(n, r.Name) })
}

// RunFinished reports whether all that the present run has to read is acked.
func (v Survey) RunFinished(s *consensus.State, p consensus.Pipeline) bool {
	silent := func(n topology.Node) bool { return TakesPart(n, p) && !v.Answered[n.ID] }
	reads := func(r topology.Role) bool { return r.Kind.Reads() && !v.ended(s, p, r) }
	return p.Runs.Running() && !p.Ends() && !slices.ContainsFunc(s.Roster, silent) && !slices.ContainsFunc(p.Roles, reads)
}

// joined reports whether a role has started for the present run: on some node, and on each that may have input of its own.
func (v Survey) joined(s *consensus.State, p consensus.Pipeline, r topology.Role) bool {
	inRun := func(o Role) bool { return o.Pipeline == p.Name && o.Role == r.Name && o.Round == p.Round() }
	some := false
	for _, n := range s.Roster {
		switch {
		case slices.ContainsFunc(v.Last[n.ID].Roles, inRun):
			some = true
		case p.ServedBy(n, r.Name) && !r.Shared && p.MayServe(r, n.ID) == nil:
			return false
		}
	}
	return some
}

// Unstartable returns why the present run cannot begin, or "". A role has failed to start, and no other node can do its work.
func (v Survey) Unstartable(s *consensus.State, p consensus.Pipeline) string {
	for _, r := range p.Roles {
		why, relieved := "", false
		for _, n := range s.Roster {
			switch cause, failed := strings.CutPrefix(v.Last[n.ID].Idle[p.Name+"/"+r.Name], CannotStart(p)+": "); {
			case failed:
				why = fmt.Sprintf("role %s cannot start on %s: %s", r.Name, n.ID, strings.TrimPrefix(cause, "role "+r.Name+": "))
			case p.ServedBy(n, r.Name):
				relieved = r.Shared || r.Kind != topology.KindTap
			}
		}
		if why != "" && !relieved {
			return why
		}
	}
	return ""
}

// RunLacks says what a finished run has left out. It is zero if the run is complete.
func (v Survey) RunLacks(s *consensus.State, p consensus.Pipeline) consensus.Failure {
	sum := v.Pipeline(s, p, nil)
	for _, t := range sum.Taps {
		if t.Files.Unreadable > 0 {
			return consensus.Failure{Reason: fmt.Sprintf("role %s cannot read %s", t.Role, t.Unreadable), ExitCode: exitcode.Failed}
		}
	}
	if sum.FailedLines > 0 {
		return consensus.Failure{Reason: api.Plural(sum.FailedLines, "line") + " failed: see weir dead list", ExitCode: exitcode.Data}
	}
	return consensus.Failure{}
}

// Schedule returns the schedule of a pipeline with its last runs; nil = it has none.
func Schedule(p consensus.Pipeline) *api.Schedule {
	if p.Schedule.Cron == "" {
		return nil
	}
	out := &api.Schedule{
		Cron: p.Schedule.Cron, Zone: cmp.Or(p.Schedule.Zone, "UTC"), NextMS: p.Runs.NextMS, LastSuccessMS: p.Runs.SucceededMS, Runs: []api.Run{},
	}
	for _, r := range slices.Backward(p.Runs.Last) {
		if r.Job != "" && r.State == state.RunFailed { // Everybody may see a status, but a job's failure may quote its document.
			r.Reason = "its job did not succeed"
		}
		out.Runs = append(out.Runs, Run(r))
	}
	return out
}

// Run returns a run as the API shows it.
func Run(r state.Run) api.Run {
	run := api.Run{
		Number: r.Number, State: api.RunState(r.State), DueMS: r.DueMS, StartedMS: r.StartedMS, EndedMS: r.EndedMS, Reason: r.Reason, Job: r.Job,
	}
	if r.State == state.RunFailed {
		run.ExitCode = cmp.Or(r.ExitCode, 1)
	}
	return run
}
