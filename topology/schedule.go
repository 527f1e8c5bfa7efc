package topology

import (
	"encoding/json"
	"slices"
)

// Schedule says when a pipeline runs, or gets a job. The zero value is no schedule.
type Schedule struct {
	Cron string `json:"cron"`
	Zone string `json:"zone,omitempty"` // "" = UTC

	// Document is the JSON of the job that is submitted at each due time. "" = the taps read what is new instead.
	Document string `json:"document,omitempty"`
}

// Reads reports whether the taps read only during the runs of the schedule.
func (s Schedule) Reads() bool { return s.Cron != "" && s.Document == "" }

func (p Pipeline) checkSchedule(ps *Problems) {
	s := p.Schedule
	if s == (Schedule{}) {
		return
	}
	jobs := slices.ContainsFunc(p.Roles, func(r Role) bool { return r.Jobs != nil })
	switch {
	case s.Cron == "":
		ps.add("", "the schedule has no cron line")
	case s.Reads() && (jobs || slices.ContainsFunc(p.Roles, func(r Role) bool { return r.Put })):
		ps.add("", "a schedule needs a pipeline that ends, and this one waits for jobs or for weir put")
	case !s.Reads() && (!jobs || !json.Valid([]byte(s.Document))):
		ps.add("", "the document of a schedule must be JSON, and needs a tap of jobs")
	}
}
