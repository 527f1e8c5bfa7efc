package state

import (
	"hash/fnv"
	"slices"
)

// If a pipeline has no space for another job, a submission is rejected with ErrBusy. Job fences guarantee that a job
// does not run after its client was told so.
//
// A node that was suspended may propose a submission seconds late. By then the client may have submitted the job again
// through another node, and received ErrBusy. To keep the late copy out:
//
//  1. Each submission carries the log index of the State that its node had (Command.Fenced).
//  2. When a submission is rejected with ErrBusy, the State records a JobFence for each of its jobs.
//  3. A submission is rejected if one of its new jobs has a fence with a higher index than its own.

// maxJobFences is the number of rejections that the State remembers. It is enough for eight clients that each submit a
// file of jobs, 512 jobs at a time.
const maxJobFences = 4096

// JobFence records the most recent rejection of a job.
type JobFence struct {
	Job   uint64 `json:"job"`   // hash of the pipeline name and the job ID
	Index uint64 `json:"index"` // index of the rejected log entry
}

// Fenced returns the job submission c with a fencing token in c.At: the index of the proposer's State s. If the returned
// command is rejected with ErrBusy, all fenced submissions of the same jobs that were created earlier are rejected too.
//
// c is a command that adds or replaces jobs (Submit, Enqueue or Replace). It may also be a Probe, which is a Submit
// without documents that only tests whether the jobs exist.
func (c Command) Fenced(s *State) Command {
	c.At = s.Index
	return c
}

func fenceKey(pipeline, id string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(pipeline + "/" + id))
	return h.Sum64()
}

// recordFences adds a fence for each job of c, if c is a fenced submission that was rejected with ErrBusy.
func (s *State) recordFences(c Command, rejection error) {
	if c.Kind != kindSubmitJobs && c.Kind != kindEnqueueJobs && c.Kind != kindReplaceJob ||
		c.At == 0 || rejection != ErrBusy {
		return
	}
	keys := make(map[uint64]bool)
	var added []JobFence
	for _, job := range c.Jobs {
		if key := fenceKey(c.Name, job.ID); !keys[key] {
			keys[key], added = true, append(added, JobFence{key, s.Index})
		}
	}
	all := append(slices.DeleteFunc(slices.Clone(s.Fences), func(f JobFence) bool { return keys[f.Job] }), added...)
	s.Fences = all[max(0, len(all)-maxJobFences):]
}

// applyFencedSubmit applies a Submit or a Probe, and then rejects it if a fence covers one of its jobs. That order is
// safe, because the changes of a rejected command are rolled back.
func (s *State) applyFencedSubmit(c Command) error {
	before, _ := s.Pipeline(c.Name)
	err := s.applySubmit(c.Name, c.Jobs)
	if err == nil && s.isFencedOff(c, before.Jobs) {
		return ErrBusy
	}
	return err
}

// isFencedOff reports whether c adds a job that may have been rejected since c was created. before holds the pipeline's
// jobs before the command. If the list of fences is full and all of them are newer than c, the fence of one of its jobs
// may already have been dropped, so every new job counts as rejected.
func (s *State) isFencedOff(c Command, before *Jobs) bool {
	if c.At == 0 {
		return false // the command has no fencing token
	}
	rejected := make(map[uint64]bool)
	for i := len(s.Fences) - 1; i >= 0 && s.Fences[i].Index > c.At; i-- {
		rejected[s.Fences[i].Job] = true
	}
	// Only a new job counts. A job is new if it has a document, unlike those of a Probe, and if before.Holder finds no
	// existing job with its ID.
	return len(rejected) > 0 && slices.ContainsFunc(c.Jobs, func(job Job) bool {
		return job.Doc != nil && (rejected[fenceKey(c.Name, job.ID)] || len(rejected) == maxJobFences) && before.Holder(&job) == nil
	})
}
