package api

// Schedule describes when a pipeline runs, and the outcomes of its recent runs. A run is due at each time that matches
// the cron expression. All times are Unix milliseconds.
type Schedule struct {
	Cron          string `json:"cron" example:"0 3 * * *"`
	Zone          string `json:"zone" example:"Europe/Berlin"`
	NextMS        int64  `json:"next_ms,omitempty" doc:"the next due time; it is in the past while that run cannot start"`
	LastSuccessMS int64  `json:"last_success_ms,omitempty" doc:"when the last successful run ended"`
	Runs          []Run  `json:"runs" doc:"the last runs, the newest first"`
}

// RunState is the state of a Run.
type RunState string

// The states of a Run.
const (
	RunRunning RunState = "running"
	RunDone    RunState = "done"
	RunFailed  RunState = "failed"
)

// Run is one run of a scheduled pipeline. If the schedule belongs to a tap that takes jobs, each run is one job, and Job
// is its ID. All times are Unix milliseconds.
type Run struct {
	Number    uint64   `json:"number" doc:"counts the runs of the pipeline, from 1"`
	State     RunState `json:"state" enum:"running,done,failed"`
	DueMS     int64    `json:"due_ms,omitempty" doc:"absent if a user triggered the run"`
	StartedMS int64    `json:"started_ms"`
	EndedMS   int64    `json:"ended_ms,omitempty"`
	Reason    string   `json:"reason,omitempty" doc:"why it failed"`
	ExitCode  int      `json:"exit_code,omitempty"`
	Job       string   `json:"job,omitempty" doc:"the ID of its job, if the schedule is that of a jobs tap"`
}

// Ended reports whether the run is done or has failed.
func (r Run) Ended() bool { return r.State != RunRunning }
