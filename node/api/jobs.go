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

// DocBytesMax is the maximum size of a job's document, in bytes.
const DocBytesMax = 64 << 10

// ErrBusy is returned for a job whose pipeline has a full queue. Nothing of the job has been stored. Busy is one of this
// package's error classes, like BadData, Invalid and Conflict. Each class has an HTTP status and an exit code.
var ErrBusy = Busy.Errorf("the pipeline's buffer is busy, try again later")

// Submit describes a job to submit. A job is a JSON document that a pipeline processes as one unit of work. The cluster
// stores it in the Raft log, and tracks its state and its result.
type Submit struct {
	Pipeline string
	ID       string // idempotency key: submitting the same ID twice creates one job; "" picks a random one
	Doc      json.RawMessage
	Timeout  time.Duration // 0 means the pipeline's default
	Callback string        // optional URL to which the Job is POSTed when it has ended

	// AllowPartial lets merges continue without a branch that failed. If the job still produces a result, it is done
	// and has Job.Partial set.
	AllowPartial bool

	// At and Delay postpone the start of the job: until the time At, or until Delay has passed on the node's clock. At
	// most one of them may be set. The Timeout counts from that moment.
	At    time.Time
	Delay time.Duration
	// Priority ranges from -1000 to 1000. Jobs with a higher priority start first, and equal ones start in the order in
	// which they became due.
	Priority int

	// Replace makes this job replace an existing one with the same ID. If that job is waiting, it is dropped. If it has
	// ended, this job becomes its next attempt. If it is running, the submit fails with a Conflict.
	Replace bool
	// RandomID indicates that the user did not choose ID, and that the client generated it only so that it can safely resend
	// the request. The cluster keeps a bounded history of ended jobs. It forgets a random ID as soon as the job leaves that
	// history, whereas it retains a chosen ID for longer.
	RandomID bool
}

// jobIDPattern matches valid job IDs. It excludes slashes, because a job can also be named "PIPELINE/ID".
var jobIDPattern = regexp.MustCompile(`^[\w.:@+-]{1,64}$`)

// NewJobID returns a random job ID.
func NewJobID() string { return strings.ToLower(rand.Text()[:16]) }

// Check returns an error if s is invalid for any pipeline.
func (s Submit) Check() error {
	var v json.RawMessage
	err := json.Unmarshal(s.Doc, &v)
	switch {
	case len(s.Doc) > DocBytesMax:
		// 65 is the exit code for bad data, EX_DATAERR.
		return Errorf(http.StatusRequestEntityTooLarge, 65, "the document has %d bytes, at most %d are allowed: keep it in a file or a store, "+
			"and submit its location", len(s.Doc), DocBytesMax)
	case err != nil:
		return BadData.Errorf("the document is not JSON: %v", err)
	case s.ID != "" && !jobIDPattern.MatchString(s.ID):
		return Invalid.Errorf("a job cannot have the id %.80q: use up to 64 letters, digits, and _ . : @ + -", s.ID)
	case s.Replace && (s.ID == "" || s.RandomID):
		return Invalid.Errorf("replace needs the id of a job")
	case s.Timeout != 0 && s.Timeout < time.Millisecond:
		return Invalid.Errorf("a job cannot have the timeout %s: choose 1ms or more", s.Timeout)
	case s.Delay != 0 && !s.At.IsZero():
		return Invalid.Errorf("a job cannot have both a delay and a time: choose one")
	case s.Delay < 0 || max(s.Delay, time.Until(s.At)) > maxJobDelay:
		return Invalid.Errorf("a job can be delayed by zero to ten years: choose another delay or time")
	case s.Priority < -maxJobPriority || s.Priority > maxJobPriority:
		return Invalid.Errorf("a job cannot have the priority %d: choose one from -%d to %[2]d", s.Priority, maxJobPriority)
	}
	if u, err := url.Parse(s.Callback); s.Callback != "" &&
		(err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || len(s.Callback) > maxCallbackBytes) {
		return Invalid.Errorf("the callback is not a URL: write it as https://HOST/PATH, in at most %d bytes", maxCallbackBytes)
	}
	return nil
}

const (
	maxJobDelay    = 10 * 366 * 24 * time.Hour
	maxJobPriority = 1000
)

// maxCallbackBytes is the maximum length of a callback URL.
const maxCallbackBytes = 2 << 10

// Job is a submitted job with its current state. A list of jobs should be small and should not reveal user data, so its
// jobs omit Steps, Doc, Result, Callback and Called.
type Job struct {
	ID         string          `json:"id"`
	Pipeline   string          `json:"pipeline"`
	State      string          `json:"state"`   // scheduled, accepted, running, done, failed, timed out or cancelled
	Attempt    int             `json:"attempt"` // starts at 1, and each retry increments it
	AcceptedMS int64           `json:"accepted_ms"`
	EndedMS    int64           `json:"ended_ms,omitempty"`
	Failure    *JobFailure     `json:"failure,omitempty"`
	Partial    bool            `json:"partial,omitempty"` // the job is done, although some of its records failed
	Skipped    []string        `json:"skipped,omitempty"` // roles that received nothing because of the failure
	Running    []JobStep       `json:"running,omitempty"` // roles that are processing the job, and for how long
	Steps      []JobStep       `json:"steps,omitempty"`   // roles that the job's records have passed through
	Doc        json.RawMessage `json:"doc,omitempty"`
	Result     json.RawMessage `json:"result,omitempty"` // set once done: an array for several results, null for none
	Callback   string          `json:"callback,omitempty"`
	Called     string          `json:"called,omitempty"` // outcome of the POST to Callback: its response, or why it was abandoned

	AtMS     int64 `json:"at_ms,omitempty"` // earliest start time, in Unix milliseconds
	Priority int   `json:"priority,omitempty"`

	Existed *ExistingJob `json:"existed,omitempty" doc:"only in the response to a submit: the job that had the id already"`
	// Gone means that the job has ended, and was deleted from the bounded history of ended jobs.
	Gone bool `json:"gone,omitempty" doc:"only in the response to a submit: the job has left the history, with its document and result"`
}

// ExistingJob describes the job that already had the ID of a newly submitted one.
type ExistingJob struct {
	State    string `json:"state"`
	TimeMS   int64  `json:"time_ms" doc:"when it is due if it is scheduled, when it ended if it has, or else when it was accepted"`
	Replaced bool   `json:"replaced" doc:"the submitted job has replaced it; otherwise the submit has changed nothing"`
}

// JobRunning is the state of a job that a role is processing. It is not stored in the Raft log, but determined by
// querying the nodes.
const JobRunning = "running"

// JobStep records that a role has processed a record of a job. The role need not be a built-in step.
type JobStep struct {
	Role    string `json:"role"`
	Node    string `json:"node"`
	StartMS int64  `json:"start_ms"` // according to the node's clock
	TookMS  int64  `json:"took_ms"`
}

// JobFailure describes why a job failed.
type JobFailure struct {
	Role     string `json:"role"`
	Node     string `json:"node,omitempty"`
	Attempts int    `json:"attempts"`
	Reason   string `json:"reason,omitempty"` // omitted in lists, because it may quote stderr or the document
	Stderr   string `json:"stderr,omitempty"` // the tail of the program's stderr; omitted in lists
}

// Ended reports whether the job is in a final state, which only a retry can change.
func (j Job) Ended() bool {
	return j.State != "scheduled" && j.State != "accepted" && j.State != JobRunning
}

// Err returns the reason why an ended job has no result, or nil if it has one.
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

// JobName holds the request parameters that identify a job.
type JobName struct {
	ID       string `path:"job"`
	Pipeline string `query:"pipeline" doc:"the pipeline of the job; needed where several pipelines have a job with this id"`
}

// Name returns "ID" or "PIPELINE/ID".
func (j JobName) Name() string { return strings.TrimPrefix(j.Pipeline+"/"+j.ID, "/") }

// PickJobs is the filter and page cursor for listing jobs.
type PickJobs struct {
	Pipeline string `query:"pipeline" doc:"only jobs of this pipeline"`
	State    string `query:"state" enum:"scheduled,accepted,running,done,failed,timed out,cancelled" doc:"only jobs in this state"`
	ID       string `query:"id" maxLength:"256" doc:"only jobs whose id contains this text, in any case; with a slash, PIPELINE/ID is searched"`
	Limit    int    `query:"limit" default:"100" minimum:"1" maximum:"1000" doc:"how many jobs at most"`
	After    string `query:"after" maxLength:"512" doc:"the field next of the previous page"`
}

// Jobs is one page of jobs, newest first. A job whose ID matches the search exactly comes before all others.
type Jobs struct {
	Jobs []Job `json:"jobs"`
	More int   `json:"more"` // number of jobs beyond the limit; only an estimate if jobs were added or deleted since the first page

	Next   string         `json:"next,omitempty" doc:"pass it as after for the next page; the last page has none"`
	Counts map[string]int `json:"counts,omitempty" doc:"how many jobs are in each state, of all that pipeline and id select; state and limit have no effect"`
	// Silent lists the unresponsive nodes.
	Silent []string `json:"silent,omitempty" doc:"nodes that did not respond; a job that runs there is listed as accepted"`

	EvictedFailures []Job `json:"evicted_failures,omitempty" doc:"the last 100 failed or timed out jobs of each pipeline that this node saw leave the history"`
}

// Duration is a time.Duration that is encoded as text, such as "90s" or "1h30m".
type Duration struct{ time.Duration }

// MarshalText implements encoding.TextMarshaler.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Duration) UnmarshalText(b []byte) (err error) {
	d.Duration, err = time.ParseDuration(string(b))
	return err
}
