package state

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
)

// Hash is the same on all nodes that have applied the same entries. It leaves out what changes all the time: the index, checkpoints
// and jobs.
func (s *State) Hash() string {
	n := s.Agreed()
	n.Index, n.Fences = 0, nil
	n.Gaps, n.Vanished = nil, nil // Nodes of older releases lack them.
	for i := range n.Pipelines {
		n.Pipelines[i].Jobs = nil
		n.Pipelines[i].Basis = "" // Nodes of older releases lack it.
	}
	return hashOf(n)
}

// JobsHash is the hash of the jobs, which Hash leaves out.
func JobsHash(s *State) string {
	var parts []any
	for _, f := range s.Fences {
		parts = append(parts, f)
	}
	for _, p := range s.Pipelines {
		jobs := p.Jobs
		if jobs != nil && jobs.Backlog != nil {
			parts = append(parts, jobs.Backlog.sum)
			jobs = new(*jobs)
			jobs.Backlog = nil
		}
		if jobs != nil && jobs.IDs != nil {
			parts = append(parts, jobs.IDs.sum)
			jobs = new(*jobs)
			jobs.IDs = nil
		}
		parts = append(parts, jobs)
	}
	return hashOf(parts)
}

func hashOf(v any) string {
	h := fnv.New64a()
	_ = json.NewEncoder(h).Encode(v) // all of a State has come as JSON
	return fmt.Sprintf("%016x", h.Sum64())
}
