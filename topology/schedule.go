package topology

import (
	"encoding/json"
	"slices"
)

// Schedule is a cron schedule for a pipeline. At each scheduled time, it either submits a job, or starts a run, in which
// the pipeline's taps read their new input to its end. The zero value means that the pipeline has no schedule.
type Schedule struct {
	Cron string `json:"cron"`
	Zone string `json:"zone,omitempty"` // time zone; empty means UTC

	// Document is the JSON body of the job to submit at each scheduled time. If it is empty, the schedule starts runs
	// instead.
	Document string `json:"document,omitempty"`
}

// Reads reports whether the schedule makes the taps read, by starting runs, as opposed to submitting jobs. The taps
// then read only during those runs.
func (s Schedule) Reads() bool { return s.Cron != "" && s.Document == "" }

// validateSchedule checks that the schedule is complete and suits the pipeline's taps.
func (p Pipeline) validateSchedule(problems *Problems) {
	s := p.Schedule
	if s == (Schedule{}) {
		return
	}
	hasJobTap := slices.ContainsFunc(p.Roles, func(r Role) bool { return r.Jobs != nil })
	switch {
	case s.Cron == "":
		problems.add("", "the schedule has no cron line")
	// A scheduled run must end, so it cannot have a tap that waits for input forever. That rules out a tap that receives
	// jobs, and one that receives records from the command `weir put`, for which r.Put is true.
	case s.Reads() && (hasJobTap || slices.ContainsFunc(p.Roles, func(r Role) bool { return r.Put })):
		problems.add("", "a schedule needs a pipeline that ends, and this one waits for jobs or for weir put")
	case !s.Reads() && (!hasJobTap || !json.Valid([]byte(s.Document))):
		problems.add("", "the document of a schedule must be JSON, and needs a tap of jobs")
	}
}
