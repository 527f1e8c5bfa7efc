package state

import (
	"hash/fnv"
	"slices"
)

// A job that was refused stays refused. A frozen node may deliver a submit seconds late. Its caller has submitted the job again by
// then, and may have heard "busy". So a submit says which State its node had, and the log refuses one that is older than such a refusal.

// fencesMax is how many refusals the State remembers: those of eight clients that each submit a file.
const fencesMax = 4096

// JobFence is the last refusal of a job.
type JobFence struct {
	Job   uint64 `json:"job"` // a hash of pipeline and ID
	Index uint64 `json:"index"`
}

// Fenced returns a Submit, Enqueue, Replace or Probe of a node that has the State s. If the log refuses it with ErrBusy, the log also refuses
// all fenced submits of these jobs that were made before.
func (c Command) Fenced(s *State) Command {
	c.At = s.Index
	return c
}

func fenceKey(pipeline, id string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(pipeline + "/" + id))
	return h.Sum64()
}

// fence notes that a command was refused.
func (s *State) fence(c Command, refusal error) {
	if c.Kind != kindSubmit && c.Kind != kindEnqueue && c.Kind != kindReplace || c.At == 0 || refusal != ErrBusy {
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
	s.Fences = all[max(0, len(all)-fencesMax):]
}

// submitFenced is submit, but refuses a fenced command.
func (s *State) submitFenced(c Command) error {
	before, _ := s.Pipeline(c.Name)
	err := s.submit(c.Name, c.Jobs)
	if err == nil && s.fenced(c, before.Jobs) {
		return ErrBusy
	}
	return err
}

// fenced reports whether a command adds a job which may have been refused since the command was made.
func (s *State) fenced(c Command, before *Jobs) bool {
	if c.At == 0 {
		return false
	}
	since := make(map[uint64]bool)
	for i := len(s.Fences) - 1; i >= 0 && s.Fences[i].Index > c.At; i-- {
		since[s.Fences[i].Job] = true
	}
	return len(since) > 0 && slices.ContainsFunc(c.Jobs, func(job Job) bool {
		return job.Doc != nil && (since[fenceKey(c.Name, job.ID)] || len(since) == fencesMax) && before.Holder(&job) == nil
	})
}
