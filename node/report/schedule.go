package report

import (
	"cmp"
	"slices"

	"weir/consensus"
	"weir/consensus/state"
	"weir/node/api"
)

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
