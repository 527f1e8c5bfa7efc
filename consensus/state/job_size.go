package state

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"slices"
)

// This file accounts for the space that jobs take in the State's JSON encoding. A job first waits in a Backlog, which is
// stored and limited separately. It becomes open when the pipeline's tap is allowed to read it. When it ends, it moves to
// the history of ended jobs. The limits here cover the open jobs and the history.
//
// They apply to all pipelines together, because a node must be able to send this part of the State to another in one
// message. In addition to the shared space, each pipeline has a private reserve for open jobs that no other can use.

const (
	// maxAcceptBytes is the limit on the total size of the open jobs that applies when a new job is accepted.
	maxAcceptBytes = 4 << 20
	// maxOpenBytes is the higher limit up to which jobs that are already open may grow as their results are stored. The
	// headroom above maxAcceptBytes holds two Raft log entries of the maximum size, filled with results.
	maxOpenBytes = maxAcceptBytes + 2*EntryBytesMax
	// maxHistoryBytes is the maximum size of the ended jobs.
	maxHistoryBytes = 4 << 20

	// The overheads are the bytes that JSON field names and numbers add to a job, and to each of its results, trace steps
	// and failures.
	jobOverhead, resultOverhead, stepOverhead, failureOverhead = 200, 50, 64, 80
)

// UnmarshalJSON decodes the jobs, and rebuilds the fields that are not encoded: the byte counts, and the hashes of the
// ended jobs' IDs.
func (j *Jobs) UnmarshalJSON(b []byte) error {
	type plain Jobs
	*j = Jobs{}
	if err := json.Unmarshal(b, (*plain)(j)); err != nil {
		return err
	}
	// A job may have a callback, a URL to notify when the job ends. If the job is evicted from the history before that URL
	// has been called, it moves to the list j.PendingCallbacks. Such jobs count as open.
	for _, job := range slices.Concat(j.Open, j.PendingCallbacks) {
		j.openBytes += job.accountedBytes()
	}
	for _, job := range j.Ended {
		j.endedBytes += job.accountedBytes()
	}
	j.rehashHistory()
	return nil
}

// HasCapacityForResults reports whether there is enough free space for one more Raft log entry with job results, however
// large that entry is.
func (s *State) HasCapacityForResults() bool {
	open, _ := s.totalJobBytes()
	return open+EntryBytesMax <= maxOpenBytes
}

// totalJobBytes returns the sizes of the open and the ended jobs of all pipelines. Open jobs count only as far as they
// exceed their pipeline's private reserve.
func (s *State) totalJobBytes() (open, ended int) {
	for i := range s.Pipelines {
		if j := s.Pipelines[i].Jobs; j != nil {
			open, ended = open+s.sharedBytesUsed(j), ended+j.endedBytes
		}
	}
	return open, ended
}

// trimHistory evicts ended jobs until they fit into maxHistoryBytes. It always evicts the oldest job of the pipeline
// with the largest history, so that a busy pipeline cannot push out the few jobs of another. The caller must have
// cloned s.Pipelines.
func (s *State) trimHistory() {
	historyBytes := func(p Pipeline) int { return cmp.Or(p.Jobs, &Jobs{}).endedBytes }
	for _, ended := s.totalJobBytes(); ended > maxHistoryBytes; _, ended = s.totalJobBytes() {
		largest := &s.Pipelines[0]
		for i, p := range s.Pipelines {
			if historyBytes(p) > historyBytes(*largest) {
				largest = &s.Pipelines[i]
			}
		}
		jobs := *largest.Jobs                     // copy, so that the previous State is not modified
		jobs.evictOldest(s.retainsForCallbacks()) // The argument is true if the cluster's feature version supports Jobs.PendingCallbacks.
		largest.Jobs = &jobs
	}
}

// evictOldest removes the oldest job from the history. If keepForCallback is set, a job whose callback is still pending
// moves to j.PendingCallbacks.
//
// An earlier State may share the backing array of j.Ended, so the job cannot be cleared from it, and stays in memory. To
// bound that waste, the slice is cloned once such jobs take more bytes than the remaining ones.
func (j *Jobs) evictOldest(keepForCallback bool) {
	if keepForCallback {
		j.retainForCallback(j.Ended[0])
	}
	j.addPastJob(j.Ended[0]) // so that a late repeat of the submission is still deduplicated
	j.recordIfFailed(j.Ended[0])
	n := j.Ended[0].accountedBytes()
	j.Ended, j.endedBytes, j.evictedBytes = j.Ended[1:], j.endedBytes-n, j.evictedBytes+n
	if len(j.endedHashes) > 1 {
		j.endedHashes = j.endedHashes[1:]
	} else {
		j.endedHashes = nil // nil, as in a State that was decoded from JSON
	}
	if j.evictedBytes > j.endedBytes {
		j.Ended, j.evictedBytes = slices.Clone(j.Ended), 0
	}
}

// accountedBytes returns the size at which the job counts against the limits. It estimates the job's JSON encoding.
func (j *Job) accountedBytes() int {
	// j.Called is a text that describes the outcome of the callback.
	n := submissionBytes(j.ID, j.Callback, len(j.Doc)) + jsonStringBytes(j.Called) + j.Failure.accountedBytes()
	for i := range j.Results {
		n += j.Results[i].accountedBytes()
	}
	for _, role := range j.Skipped { // the roles that a failure kept the job from reaching
		n += jsonStringBytes(role)
	}
	return n + stepsBytes(j.Steps)
}

// submissionBytes returns the size of the parts of a job that its submitter provides, plus the fixed overhead.
func submissionBytes(id, callback string, docBytes int) int {
	return jobOverhead + len(id) + base64.StdEncoding.EncodedLen(docBytes) + jsonStringBytes(callback)
}

// Bytes returns an upper bound on the size that n adds to its job.
func (n JobUpdate) Bytes() int {
	return n.Result.accountedBytes() + n.Failure.accountedBytes() + stepsBytes(n.Steps)
}

func (r *JobResult) accountedBytes() int {
	if r == nil {
		return 0
	}
	return resultOverhead + base64.StdEncoding.EncodedLen(len(r.Body)) + len(r.Role)
}

func (f *JobFailure) accountedBytes() int {
	if f == nil {
		return 0
	}
	return failureOverhead + len(f.Role) + len(f.Node) + jsonStringBytes(f.Reason) + jsonStringBytes(f.Stderr)
}

// stepsBytes returns the size of a job's trace. Each JobStep records that a role on some node has processed the job.
func stepsBytes(steps []JobStep) (n int) {
	for _, s := range steps {
		n += stepOverhead + len(s.Role) + len(s.Node)
	}
	return n
}

// jsonStringBytes returns the size to count for text as a JSON string, in which an escaped character takes six bytes.
// It does not call the encoder, because all nodes must get the same result, whichever Go version built them.
func jsonStringBytes(text string) int {
	n := len(`"",`)
	for _, c := range text {
		if n++; c < ' ' || c > '~' || c == '"' || c == '\\' || c == '<' || c == '>' || c == '&' {
			n += len("u003c")
		}
	}
	return n
}
