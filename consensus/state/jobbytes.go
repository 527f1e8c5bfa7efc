package state

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"slices"
)

// How much room jobs take outside the backlogs. The limits hold for all pipelines together, since that part of the State must fit into a frame.
// They count bytes of JSON. jobshare.go adds a reserve for each pipeline.

const (
	// acceptBytesMax is how many bytes the open jobs may have after a submit.
	acceptBytesMax = 4 << 20
	// openBytesMax is how many bytes the open jobs may have after a result. The difference holds two commands of results.
	openBytesMax = acceptBytesMax + 2*EntryBytesMax
	// endedBytesMax is how many bytes the ended jobs may have.
	endedBytesMax = 4 << 20

	// The bytes of field names and numbers.
	jobBytes, resultBytes, stepBytes, failureBytes = 200, 50, 64, 80
)

// UnmarshalJSON also counts the bytes of the jobs.
func (j *Jobs) UnmarshalJSON(b []byte) error {
	type plain Jobs
	*j = Jobs{}
	if err := json.Unmarshal(b, (*plain)(j)); err != nil {
		return err
	}
	for _, job := range slices.Concat(j.Open, j.Calling) {
		j.openBytes += job.bytes()
	}
	for _, job := range j.Ended {
		j.endedBytes += job.bytes()
	}
	j.retag()
	return nil
}

// HasRoomForResults reports whether the State would take any command of results.
func (s *State) HasRoomForResults() bool {
	open, _ := s.jobsBytes()
	return open+EntryBytesMax <= openBytesMax
}

// jobsBytes returns how many bytes the jobs of all pipelines have beyond their reserves.
func (s *State) jobsBytes() (open, ended int) {
	for i := range s.Pipelines {
		if j := s.Pipelines[i].Jobs; j != nil {
			open, ended = open+s.commonBytes(j), ended+j.endedBytes
		}
	}
	return open, ended
}

// trimEnded drops ended jobs until all fit. The pipeline with the most bytes loses its oldest job, so a busy pipeline does not push out
// the few jobs of another. The caller has copied s.Pipelines.
func (s *State) trimEnded() {
	bytes := func(p Pipeline) int { return cmp.Or(p.Jobs, &Jobs{}).endedBytes }
	for _, ended := s.jobsBytes(); ended > endedBytesMax; _, ended = s.jobsBytes() {
		most := &s.Pipelines[0]
		for i, p := range s.Pipelines {
			if bytes(p) > bytes(*most) {
				most = &s.Pipelines[i]
			}
		}
		jobs := *most.Jobs // the previous State keeps the old ones
		jobs.dropOldest(s.keepsCalling())
		most.Jobs = &jobs
	}
}

// dropOldest drops the oldest ended job. It does not change the array of Ended, which an earlier State may share. It copies the array when
// that keeps too many dropped jobs from the garbage collector. With calling, the job stays for its callback.
func (j *Jobs) dropOldest(calling bool) {
	if calling {
		j.keepCalling(j.Ended[0])
	}
	j.rememberID(j.Ended[0])
	n := j.Ended[0].bytes()
	j.Ended, j.endedBytes, j.droppedBytes = j.Ended[1:], j.endedBytes-n, j.droppedBytes+n
	if len(j.endedTags) > 1 {
		j.endedTags = j.endedTags[1:]
	} else {
		j.endedTags = nil // as in a State that is read from JSON
	}
	if j.droppedBytes > j.endedBytes {
		j.Ended, j.droppedBytes = slices.Clone(j.Ended), 0
	}
}

func (j *Job) bytes() int {
	n := submittedBytes(j.ID, j.Callback, len(j.Doc)) + textBytes(j.Called) + j.Failure.bytes()
	for i := range j.Results {
		n += j.Results[i].bytes()
	}
	for _, role := range j.Skipped {
		n += textBytes(role)
	}
	return n + stepsBytes(j.Steps)
}

func submittedBytes(id, callback string, docBytes int) int {
	return jobBytes + len(id) + base64.StdEncoding.EncodedLen(docBytes) + textBytes(callback)
}

// Bytes returns how many bytes the news adds to its job at most.
func (n News) Bytes() int { return n.Result.bytes() + n.Failure.bytes() + stepsBytes(n.Steps) }

func (r *JobResult) bytes() int {
	if r == nil {
		return 0
	}
	return resultBytes + base64.StdEncoding.EncodedLen(len(r.Body)) + len(r.Role)
}

func (f *JobFailure) bytes() int {
	if f == nil {
		return 0
	}
	return failureBytes + len(f.Role) + len(f.Node) + textBytes(f.Reason) + textBytes(f.Stderr)
}

func stepsBytes(steps []JobStep) (n int) {
	for _, s := range steps {
		n += stepBytes + len(s.Role) + len(s.Node)
	}
	return n
}

// textBytes returns how many bytes a text has in JSON at most, where a character may take six. It does not call the encoder: all nodes
// must count the same, whichever version of Go built them.
func textBytes(text string) int {
	n := len(`"",`)
	for _, c := range text {
		if n++; c < ' ' || c > '~' || c == '"' || c == '\\' || c == '<' || c == '>' || c == '&' {
			n += len("u003c")
		}
	}
	return n
}
