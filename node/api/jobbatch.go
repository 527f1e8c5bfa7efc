package api

import (
	"bytes"
	"encoding/json"
	"time"
)

// BatchJobsMax is the most jobs of a JobBatch. Its JSON may have twice DocBytesMax.
const BatchJobsMax = 1024

// JobBatch is jobs that one request submits, in their order.
type JobBatch struct {
	Jobs []BatchJob `json:"jobs" maxItems:"1024"`
}

// UnmarshalJSON is part of json.Unmarshaler. It refuses unknown fields, so that no option is silently ignored.
func (b *JobBatch) UnmarshalJSON(text []byte) error {
	type body JobBatch
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode((*body)(b))
}

// BatchJob is a Submit as a JobBatch carries it.
type BatchJob struct {
	Doc          json.RawMessage `json:"doc" doc:"any JSON of up to 64 KiB"`
	ID           string          `json:"id,omitempty" doc:"what is submitted twice with one id is one job; the default is random"`
	Timeout      Duration        `json:"timeout,omitzero" doc:"how long the job may take, such as 90s"`
	Callback     string          `json:"callback,omitempty" doc:"a URL to which the job is posted when it has ended"`
	AllowPartial bool            `json:"allow_partial,omitempty" doc:"merges go on without a branch that failed"`
	Delay        Duration        `json:"delay,omitzero" doc:"how long the job waits before it may start, such as 1h"`
	At           time.Time       `json:"at,omitzero" doc:"the time before which the job does not start"`
	Priority     int             `json:"priority,omitempty" doc:"from -1000 to 1000; a higher one starts first"`
	Replace      bool            `json:"replace,omitempty" doc:"takes the place of a waiting job with this id, or runs an ended one again"`
}

// JobOutcomes answers a JobBatch.
type JobOutcomes struct {
	Outcomes []JobOutcome `json:"outcomes" doc:"one for each job, in their order"`
}

// JobOutcome has a job that was accepted, or the error that submitting it alone would have had.
type JobOutcome struct {
	Job   *Job     `json:"job,omitempty" doc:"without its document"`
	Error *Problem `json:"error,omitempty"`
}

// OutcomeOf makes the outcome of a submit.
func OutcomeOf(job Job, err error) JobOutcome {
	if err != nil {
		return JobOutcome{Error: new(asError(err).problem())}
	}
	job.Doc = nil
	return JobOutcome{Job: &job}
}

// JobsChanged says how far the retry or cancellation of all jobs in a state is.
type JobsChanged struct {
	Of      int  `json:"of" doc:"how many jobs were in the state at the start"`
	Changed int  `json:"changed" doc:"how many were retried or cancelled so far; a job that has moved on by itself is skipped"`
	Done    bool `json:"done" doc:"this is the last line"`
}
