package topology

import (
	"encoding/json"
	"slices"
)

// Schedule is a cron schedule that either starts a run of a pipeline, or submits a job to it. The zero value means
// that the pipeline has no schedule.
type Schedule struct {
	Cron string `json:"cron"`
	Zone string `json:"zone,omitempty"` // time zone; empty means UTC

	// Document is the JSON body of the job to submit at each scheduled time. If it is empty, the pipeline's taps read
	// their new input at that time instead.
	Document string `json:"document,omitempty"`
}

// Reads reports whether this is a schedule that starts runs, as opposed to one that submits jobs. The pipeline's taps
// then read only during the scheduled runs.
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
	// A scheduled run must end. But a tap that receives jobs, or records from `weir put` (Role.Put), waits for input forever.
	case s.Reads() && (hasJobTap || slices.ContainsFunc(p.Roles, func(r Role) bool { return r.Put })):
		problems.add("", "a schedule needs a pipeline that ends, and this one waits for jobs or for weir put")
	case !s.Reads() && (!hasJobTap || !json.Valid([]byte(s.Document))):
		problems.add("", "the document of a schedule must be JSON, and needs a tap of jobs")
	}
}
