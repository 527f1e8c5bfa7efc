package api

import (
	"bytes"
	"encoding/json"
	"time"
)

// BatchJobsMax is the maximum number of jobs in a JobBatch. The JSON of the entire batch is limited to 128 KiB, which is
// twice the limit for one job's document (DocBytesMax).
const BatchJobsMax = 1024

// JobBatch is the body of a request that submits several jobs, in order.
type JobBatch struct {
	Jobs []BatchJob `json:"jobs" maxItems:"1024"`
}

// UnmarshalJSON implements json.Unmarshaler. It rejects unknown fields, so that no option is silently ignored.
func (b *JobBatch) UnmarshalJSON(text []byte) error {
	type body JobBatch // has no methods, which avoids infinite recursion
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode((*body)(b))
}

// BatchJob is one job in a JobBatch. It has the same options as a request that submits a single job.
type BatchJob struct {
	Doc          json.RawMessage `json:"doc" doc:"any JSON of up to 64 KiB"`
	ID           string          `json:"id,omitempty" doc:"submitting the same id twice creates one job; the default is random"`
	Timeout      Duration        `json:"timeout,omitzero" doc:"how long the job may take, such as 90s"`
	Callback     string          `json:"callback,omitempty" doc:"a URL to which the job is posted when it has ended"`
	AllowPartial bool            `json:"allow_partial,omitempty" doc:"merges continue without a branch that failed"`
	Delay        Duration        `json:"delay,omitzero" doc:"how long the job waits before it may start, such as 1h"`
	At           time.Time       `json:"at,omitzero" doc:"the time before which the job does not start"`
	Priority     int             `json:"priority,omitempty" doc:"from -1000 to 1000; a higher one starts first"`
	Replace      bool            `json:"replace,omitempty" doc:"replaces a waiting job with this id, or runs a finished one again"`
}

// JobOutcomes is the response to a JobBatch.
type JobOutcomes struct {
	Outcomes []JobOutcome `json:"outcomes" doc:"one for each job, in their order"`
}

// JobOutcome is the result for one job of a batch: either the accepted job, or the error that submitting it alone would
// have returned.
type JobOutcome struct {
	Job   *Job     `json:"job,omitempty" doc:"without its document"`
	Error *Problem `json:"error,omitempty"`
}

// OutcomeOf converts the result of submitting a job to a JobOutcome. It omits the job's document.
func OutcomeOf(job Job, err error) JobOutcome {
	if err != nil {
		return JobOutcome{Error: new(asError(err).asProblem())} // Problem is the form in which the HTTP API returns an error.
	}
	job.Doc = nil
	return JobOutcome{Job: &job}
}

// JobsChanged is a progress update for a request that retries or cancels all jobs in some state. The response to such a
// request is a stream of these updates, one per line.
type JobsChanged struct {
	// Of is the total number of jobs to change, as in "changed 3 of 10".
	Of      int  `json:"of" doc:"how many jobs were in the state at the start"`
	Changed int  `json:"changed" doc:"how many were retried or cancelled so far; a job that has moved on by itself is skipped"`
	Done    bool `json:"done" doc:"this is the last line"`
}
