package state

import (
	"hash/fnv"
	"slices"
)

// Job fences guarantee that a job does not run after its client was told that the queue is busy.
//
// A frozen node may propose a submission seconds late. By then the client may have submitted the job again through
// another node, and received ErrBusy. To keep the late copy out:
//
//  1. Each submission carries the index of the State that its node had (Command.Fenced).
//  2. When a submission is rejected with ErrBusy, the State records a JobFence for each of its jobs.
//  3. A submission is rejected if one of its new jobs has a fence with a higher index than its own.

// maxJobFences is the number of rejections that the State remembers. It is enough for eight clients that each submit
// a file of jobs.
const maxJobFences = 4096

// JobFence records the most recent rejection of a job.
type JobFence struct {
	Job   uint64 `json:"job"`   // hash of the pipeline name and the job ID
	Index uint64 `json:"index"` // index of the rejected log entry
}

// Fenced returns the job submission c with a fencing token in c.At: the index of the proposer's State s. If the result
// is rejected with ErrBusy, all fenced submissions of the same jobs that were created earlier are rejected too.
//
// c is a command that adds or replaces jobs (Submit, Enqueue or Replace), or a Probe. A Probe is a Submit without
// documents, which only tests whether the jobs exist.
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

// applyFencedSubmit applies Submit, or Probe, which only tests whether jobs exist. It rejects the command if a fence
// covers it.
func (s *State) applyFencedSubmit(c Command) error {
	before, _ := s.Pipeline(c.Name)
	err := s.applySubmit(c.Name, c.Jobs)
	if err == nil && s.isFencedOff(c, before.Jobs) {
		return ErrBusy
	}
	return err
}

// isFencedOff reports whether c adds a job that may have been rejected since c was created. before holds the
// pipeline's jobs before the command. If all remembered fences are newer than c, the relevant one may have been
// evicted, so every new job counts as rejected.
func (s *State) isFencedOff(c Command, before *Jobs) bool {
	if c.At == 0 {
		return false // the command has no fencing token
	}
	rejected := make(map[uint64]bool)
	for i := len(s.Fences) - 1; i >= 0 && s.Fences[i].Index > c.At; i-- {
		rejected[s.Fences[i].Job] = true
	}
	// Only a new job counts. A new job has a document, unlike those of a Probe, and its ID is unused. Holder returns the
	// existing job with the same ID, or nil.
	return len(rejected) > 0 && slices.ContainsFunc(c.Jobs, func(job Job) bool {
		return job.Doc != nil && (rejected[fenceKey(c.Name, job.ID)] || len(rejected) == maxJobFences) && before.Holder(&job) == nil
	})
}
