package api

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"
)

// DocBytesMax is the longest document of a job, in bytes.
const DocBytesMax = 64 << 10

// ErrBusy is the refusal of a job for which its pipeline has no room. Nothing of the job is kept.
var ErrBusy = Busy.Errorf("the pipeline's buffer is busy, try again later")

// Submit is a document that a pipeline shall work on.
type Submit struct {
	Pipeline string
	ID       string // "" = a random one; what is submitted twice with one ID is one job
	Doc      json.RawMessage
	Timeout  time.Duration // 0 = that of the pipeline
	Callback string        // a URL to which the job is posted as a Job when it has ended; "" = none

	// AllowPartial lets merges go on without a branch that failed. A job with a result is then done, and Partial.
	AllowPartial bool

	// The job does not start before At, or before Delay has passed by the node's clock. Its Timeout counts from then. At most one may be set.
	At    time.Time
	Delay time.Duration
	// Priority is from -1000 to 1000. A higher one starts first, and equal ones start in the order in which they became due.
	Priority int

	// Replace puts this job in the place of the one that has its ID. A waiting job is dropped, and an ended one gets this as its next
	// attempt. A job that has started is not replaced: that is a Conflict.
	Replace bool
	// RandomID says that ID only makes it safe to repeat the call at once. It is not remembered after the job has left the history.
	RandomID bool
}

// jobID is what an ID may be. It has no slash, since a job is also named PIPELINE/ID.
var jobID = regexp.MustCompile(`^[\w.:@+-]{1,64}$`)

// NewJobID returns a random ID.
func NewJobID() string { return strings.ToLower(rand.Text()[:16]) }

// Check returns an error for what no pipeline takes.
func (s Submit) Check() error {
	var v json.RawMessage
	err := json.Unmarshal(s.Doc, &v)
	switch {
	case len(s.Doc) > DocBytesMax:
		return Errorf(http.StatusRequestEntityTooLarge, 65, "the document has %d bytes, at most %d are allowed: keep it in a file or a store, "+
			"and submit its place", len(s.Doc), DocBytesMax)
	case err != nil:
		return BadData.Errorf("the document is no JSON: %v", err)
	case s.ID != "" && !jobID.MatchString(s.ID):
		return Invalid.Errorf("a job cannot have the id %.80q: use up to 64 letters, digits, and _ . : @ + -", s.ID)
	case s.Replace && (s.ID == "" || s.RandomID):
		return Invalid.Errorf("replace needs the id of a job")
	case s.Timeout != 0 && s.Timeout < time.Millisecond:
		return Invalid.Errorf("a job cannot end within %s: choose a timeout from 1ms on", s.Timeout)
	case s.Delay != 0 && !s.At.IsZero():
		return Invalid.Errorf("a job cannot have both a delay and a time: choose one")
	case s.Delay < 0 || max(s.Delay, time.Until(s.At)) > delayMax:
		return Invalid.Errorf("a job can wait from no time to ten years: choose another delay or time")
	case s.Priority < -priorityMax || s.Priority > priorityMax:
		return Invalid.Errorf("a job cannot have the priority %d: choose one from -%d to %[2]d", s.Priority, priorityMax)
	}
	if u, err := url.Parse(s.Callback); s.Callback != "" &&
		(err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || len(s.Callback) > callbackBytesMax) {
		return Invalid.Errorf("the callback is no URL: write it as https://HOST/PATH, in at most %d bytes", callbackBytesMax)
	}
	return nil
}

const (
	delayMax    = 10 * 366 * 24 * time.Hour
	priorityMax = 1000
)

// callbackBytesMax is the longest URL of a callback, in bytes.
const callbackBytesMax = 2 << 10

// Job is a document that was submitted, and what became of it.
type Job struct {
	ID         string          `json:"id"`
	Pipeline   string          `json:"pipeline"`
	State      string          `json:"state"`   // scheduled, accepted, running, done, failed, timed out or cancelled
	Attempt    int             `json:"attempt"` // from 1; a retry adds one
	AcceptedMS int64           `json:"accepted_ms"`
	EndedMS    int64           `json:"ended_ms,omitempty"`
	Failure    *JobFailure     `json:"failure,omitempty"`
	Partial    bool            `json:"partial,omitempty"`  // it is done, though a part of it failed
	Skipped    []string        `json:"skipped,omitempty"`  // the roles that got nothing because of the failure
	Running    []JobStep       `json:"running,omitempty"`  // the roles that have it in hand, and for how long
	Steps      []JobStep       `json:"steps,omitempty"`    // a list has none
	Doc        json.RawMessage `json:"doc,omitempty"`      // a list has none
	Result     json.RawMessage `json:"result,omitempty"`   // of a job that is done; an array of several, null for none; a list has none
	Callback   string          `json:"callback,omitempty"` // a list has none
	Called     string          `json:"called,omitempty"`   // the answer of the callback, or why it was given up; a list has none

	AtMS     int64 `json:"at_ms,omitempty"` // it does not start before this
	Priority int   `json:"priority,omitempty"`

	Existed *ExistingJob `json:"existed,omitempty" doc:"only in the answer to a submit: the job that had the id already"`
	Gone    bool         `json:"gone,omitempty" doc:"only in the answer to a submit: the job has left the history, with its document and result"`
}

// ExistingJob is the job that had the ID of a submitted one.
type ExistingJob struct {
	State    string `json:"state"`
	TimeMS   int64  `json:"time_ms" doc:"when it is due if it is scheduled, when it ended if it has, or else when it was accepted"`
	Replaced bool   `json:"replaced" doc:"the submitted job has taken its place; otherwise the submit has changed nothing"`
}

// JobRunning is the state of a job that a role has in hand. The log does not know it: the nodes are asked.
const JobRunning = "running"

// JobStep is a role that a record of a job has passed.
type JobStep struct {
	Role    string `json:"role"`
	Node    string `json:"node"`
	StartMS int64  `json:"start_ms"` // by the clock of the node
	TookMS  int64  `json:"took_ms"`
}

// JobFailure is why a job failed.
type JobFailure struct {
	Role     string `json:"role"`
	Node     string `json:"node,omitempty"`
	Attempts int    `json:"attempts"`
	Reason   string `json:"reason,omitempty"` // a list has none, since it may quote stderr or the document
	Stderr   string `json:"stderr,omitempty"` // the end of it; a list has none
}

// Ended reports whether nothing more becomes of the job, unless it is retried.
func (j Job) Ended() bool {
	return j.State != "scheduled" && j.State != "accepted" && j.State != JobRunning
}

// Err returns why an ended job has no result; nil: it has one.
func (j Job) Err() error {
	switch f := j.Failure; {
	case j.State == "done":
		return nil
	case j.State != "failed":
	case f != nil && f.Role == "":
		return fmt.Errorf("job %s failed: %s", j.ID, f.Reason)
	case f != nil:
		return fmt.Errorf("job %s failed in role %s, attempt %d: %s", j.ID, f.Role, f.Attempts, f.Reason)
	}
	return fmt.Errorf("job %s: %s", j.ID, j.State)
}

// JobName names a job.
type JobName struct {
	ID       string `path:"job"`
	Pipeline string `query:"pipeline" doc:"the pipeline of the job; needed where several pipelines have a job with this id"`
}

// Name is "ID" or "PIPELINE/ID".
func (j JobName) Name() string { return strings.TrimPrefix(j.Pipeline+"/"+j.ID, "/") }

// PickJobs selects jobs.
type PickJobs struct {
	Pipeline string `query:"pipeline" doc:"only jobs of this pipeline"`
	State    string `query:"state" enum:"scheduled,accepted,running,done,failed,timed out,cancelled" doc:"only jobs in this state"`
	ID       string `query:"id" maxLength:"256" doc:"only jobs whose id contains this text, in any case; with a slash, PIPELINE/ID is searched"`
	Limit    int    `query:"limit" default:"100" minimum:"1" maximum:"1000" doc:"how many jobs at most"`
	After    string `query:"after" maxLength:"512" doc:"the next of the previous page"`
}

// Jobs is a list, the newest first. A job with the very id that was searched for comes before all others.
type Jobs struct {
	Jobs []Job `json:"jobs"`
	More int   `json:"more"` // that the limit left out; from the second page on an estimate, if jobs come and go

	Next   string         `json:"next,omitempty" doc:"pass it as after for the next page; the last page has none"`
	Counts map[string]int `json:"counts,omitempty" doc:"how many jobs are in each state, of all that pipeline and id select; state and limit have no effect"`
	Silent []string       `json:"silent,omitempty" doc:"nodes that did not answer; a job that runs there is listed as accepted"`
}

// Duration is a time.Duration that is written as 90s or 1h30m.
type Duration struct{ time.Duration }

// MarshalText is part of encoding.TextMarshaler.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText is part of encoding.TextUnmarshaler.
func (d *Duration) UnmarshalText(b []byte) (err error) {
	d.Duration, err = time.ParseDuration(string(b))
	return err
}
