package state

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
)

// Hash returns a digest that is the same on all nodes that have applied the same log entries. Nodes compare it with the
// leader's to detect a diverged State. It excludes the parts that change constantly: the index, checkpoints and jobs.
func (s *State) Hash() string {
	hashed := s.Agreed()                 // Agreed returns a copy without the checkpoints, which observers do not receive
	hashed.Index, hashed.Fences = 0, nil // Fences lists the rejected job submissions, which JobsHash covers
	// Older releases do not store Gaps, the ranges of log entries that recoveries may have lost. Nor do they store
	// Vanished, the ephemeral nodes that recently left the roster.
	hashed.Gaps, hashed.Vanished = nil, nil
	for i := range hashed.Pipelines {
		hashed.Pipelines[i].Jobs = nil
		hashed.Pipelines[i].Basis = "" // Basis is the fingerprint of the pipeline's plan, which older releases do not store either
	}
	return hashJSON(hashed)
}

// JobsHash returns a digest of the jobs, which Hash excludes. Two collections are large: the backlog of waiting jobs,
// and the IDs of past jobs. Each contributes only the sum of its jobs' checksums, which it keeps up to date.
func JobsHash(s *State) string {
	var parts []any
	for _, f := range s.Fences {
		parts = append(parts, f)
	}
	for _, p := range s.Pipelines {
		jobs := p.Jobs
		if jobs != nil && jobs.Backlog != nil {
			parts = append(parts, jobs.Backlog.checksumSum)
			jobs = new(*jobs)
			jobs.Backlog = nil
		}
		if jobs != nil && jobs.IDs != nil {
			parts = append(parts, jobs.IDs.checksumSum)
			jobs = new(*jobs)
			jobs.IDs = nil
		}
		parts = append(parts, jobs)
	}
	return hashJSON(parts)
}

// hashJSON returns the FNV-1a hash of v's JSON encoding, in hexadecimal.
func hashJSON(v any) string {
	h := fnv.New64a()
	_ = json.NewEncoder(h).Encode(v) // cannot fail: everything in a State was decoded from JSON
	return fmt.Sprintf("%016x", h.Sum64())
}
